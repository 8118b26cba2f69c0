---
- name: Check the last login
  ansible.builtin.import_tasks: refused-pin.yml
  vars:
    cresset_unit: cresset-enrol

- name: Forget any other failure # noqa: command-instead-of-module (the module has no reset-failed)
  ansible.builtin.command:
    cmd: systemctl reset-failed cresset-enrol
  when: cresset_last_run.status.ActiveState == 'failed'
  changed_when: true

- name: Copy the designation act
  ansible.builtin.copy:
    src: "{{ cresset_enrolment.evidence }}"
    dest: /var/spool/cresset/designation-act
    group: cresset
    mode: "0640"
  diff: false

# Only SoftHSM2 is initialised here. An HSM has a ceremony of its own.
- name: Create the hub's keys and its request
  ansible.builtin.command:
    argv: >-
      {{ cresset_as_service
         + ['cresset', 'hub', 'enrol', 'request', '--consortium', cresset_enrolment.consortium]
         + ['--country', cresset_enrolment.country, '--domain', cresset_enrolment.domain]
         + cresset_enrolment.endpoints | default([]) | map('regex_replace', '^', '--endpoint=') | list
         + ['--evidence', 'designation-act', '--recovery-key-out', 'recovery.key', '--out', 'enrolment.request']
         + cresset_softhsm | ternary(['--so-pin-file', '${CREDENTIALS_DIRECTORY}/pin'], []) }}
    creates: /var/spool/cresset/enrolment.request
  register: cresset_request

- name: Show the digest that the officers must hear
  ansible.builtin.debug:
    var: cresset_request.stdout_lines
  when: cresset_request is changed and not ansible_check_mode

- name: Fetch the request for the officers
  ansible.builtin.fetch:
    src: /var/spool/cresset/enrolment.request
    dest: "{{ cresset_exchange_dir }}/{{ cresset_enrolment.domain }}.request"
    flat: true
  when: not ansible_check_mode

- name: Finish, once the issuing CA's packet is there
  when: cresset_packet is file
  vars:
    cresset_packet: "{{ cresset_exchange_dir }}/{{ cresset_enrolment.domain }}.packet"
  block:
    - name: Copy the packet
      ansible.builtin.copy:
        src: "{{ cresset_packet }}"
        dest: /var/spool/cresset/enrolment.packet
        group: cresset
        mode: "0640"
      diff: false

    - name: Install the certificate and the roster
      ansible.builtin.command:
        argv: "{{ cresset_as_service + ['cresset', 'hub', 'enrol', 'finish', 'enrolment.packet'] }}"
        creates: "{{ cresset_settings.data_dir }}/roster/chain.cbor"
      register: cresset_finish
