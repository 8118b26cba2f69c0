---
- name: Show the change of version
  ansible.builtin.debug:
    msg: "{{ cresset_package.stdout.split()[1] if cresset_is_installed else 'not installed' }} -> {{ cresset_versions[0] }}"
  changed_when: true

- name: Back up, because an upgrade may migrate the database
  ansible.builtin.command:
    argv: [runuser, -u, cresset, --, cresset, hub, backup, "{{ cresset_backup_dir }}"]
    chdir: /
  when: cresset_is_installed and cresset_roster.stat.exists
  changed_when: true

- name: Install from a temporary directory
  when: not ansible_check_mode
  block:
    - name: Make the directory
      ansible.builtin.tempfile:
        state: directory
        prefix: cresset.
      register: cresset_upload

    - name: Copy the packages
      ansible.builtin.copy:
        src: "{{ item }}"
        dest: "{{ cresset_upload.path }}/"
        mode: "0644"
      loop: "{{ cresset_debs }}"
      diff: false

    - name: Install the packages, which restarts a running hub
      ansible.builtin.apt:
        deb: "{{ cresset_debs | map('basename') | map('regex_replace', '^', cresset_upload.path ~ '/') | join(',') }}"
        install_recommends: false
  always:
    - name: Remove the directory
      ansible.builtin.file:
        path: "{{ cresset_upload.path }}"
        state: absent
      when: cresset_upload.path is defined
