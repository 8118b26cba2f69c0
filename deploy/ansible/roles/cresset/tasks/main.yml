---
- name: Check the variables
  ansible.builtin.assert:
    that: item.holds
    fail_msg: "{{ item.otherwise }}"
    quiet: true
  loop:
    - holds: "{{ cresset_packages is defined and cresset_versions | length == 1 }}"
      otherwise: Set cresset_packages to a directory on the control node with the packages of exactly one version.
    - holds: "{{ cresset_softhsm or 'keys' in cresset_config }}"
      otherwise: Describe your token in the section `keys` of cresset_config, or set cresset_softhsm for a trial.
    - holds: "{{ cresset_pin is not number }}"
      otherwise: Put cresset_pin in quotes, because YAML changes a number with a leading zero.
    - holds: "{{ cresset_settings.storage.backend | default('embedded') == 'embedded' }}"
      otherwise: The role does not manage a hub on PostgreSQL. Follow docs/guides/high-availability.md.

- name: Read the installed version
  ansible.builtin.command:
    argv: [dpkg-query, --show, "--showformat=${db:Status-Status} ${Version}", cresset]
  register: cresset_package
  check_mode: false
  changed_when: false
  failed_when: cresset_package.rc > 1

# Enrolment writes the roster last.
- name: Find out whether the hub is enrolled
  ansible.builtin.stat:
    path: "{{ cresset_settings.data_dir }}/roster/chain.cbor"
  register: cresset_roster

- name: Install or upgrade
  ansible.builtin.import_tasks: install.yml
  when: cresset_package.stdout != 'installed ' ~ cresset_versions[0]

- name: Prepare the token
  ansible.builtin.import_tasks: token.yml
  when: cresset_has_package

- name: Configure
  ansible.builtin.import_tasks: configure.yml
  when: cresset_has_package

- name: Enrol
  ansible.builtin.import_tasks: enrol.yml
  when: cresset_has_package and not cresset_roster.stat.exists and cresset_enrolment | length > 0

- name: Run the hub
  ansible.builtin.import_tasks: service.yml
  when: cresset_roster.stat.exists or (cresset_finish is changed and not ansible_check_mode)

- name: Schedule backups
  ansible.builtin.import_tasks: backup.yml
  when: cresset_has_package

- name: Look for the recovery file
  ansible.builtin.stat:
    path: /var/spool/cresset/recovery.key
    get_checksum: false
  register: cresset_recovery_file

- name: Say what people must do
  ansible.builtin.debug:
    msg: "{{ item.text }}"
  when: item.applies
  loop_control:
    label: "{{ item.label }}"
  loop:
    - label: enrolment
      applies: "{{ not cresset_roster.stat.exists and cresset_finish is not changed }}"
      text: The hub is not enrolled, so it was not started. See docs/guides/ansible.md.
    - label: recovery file
      applies: "{{ cresset_recovery_file.stat.exists }}"
      text: /var/spool/cresset/recovery.key is secret. Copy it to two places offline, and delete it from the hub.
