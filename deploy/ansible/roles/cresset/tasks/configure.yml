---
- name: Write the files that the configuration names
  ansible.builtin.copy:
    content: "{{ cresset_files[item] }}"
    dest: /etc/cresset/{{ item }}
    owner: root
    group: cresset
    mode: "0640"
  loop: "{{ cresset_files | list }}"
  register: cresset_other_files
  diff: false
  no_log: true

- name: Note that the hub needs a reload
  ansible.builtin.copy:
    content: ""
    dest: "{{ cresset_reload_mark }}"
    mode: "0600"
  when: cresset_other_files is changed

- name: Follow certbot's certificates
  when: cresset_certbot_certificates | length > 0
  block:
    - name: Copy each certificate for the first start
      ansible.builtin.command:
        cmd: /usr/share/cresset/certbot-deploy-hook
        creates: /etc/cresset/tls/{{ item }}.pem
      environment:
        RENEWED_LINEAGE: /etc/letsencrypt/live/{{ item }}
      loop: "{{ cresset_certbot_certificates }}"

    - name: Have certbot copy each renewal
      ansible.builtin.template:
        src: renewal-hook.j2
        dest: /etc/letsencrypt/renewal-hooks/deploy/cresset
        mode: "0755"

- name: Stop following certbot's certificates
  ansible.builtin.file:
    path: /etc/letsencrypt/renewal-hooks/deploy/cresset
    state: absent
  when: cresset_certbot_certificates | length == 0

# The check runs as the hub's user and beside the real file, so that permissions and relative paths count as at a start.
- name: Write the configuration, if the hub accepts it
  ansible.builtin.template:
    src: cresset.toml.j2
    dest: /etc/cresset/cresset.toml
    owner: root
    group: cresset
    mode: "0640"
    backup: true
    validate: >-
      sh -ec 'trap "rm -f $2" EXIT; install -g cresset -m 640 "$1" "$2"; runuser -u cresset -- cresset hub config check --config "$2"'
      sh %s /etc/cresset/cresset.toml.new
  register: cresset_config_file
