---
# Packages up to 0.4.0 have none, and a dry run does not upgrade them.
- name: Look for the backup timer
  ansible.builtin.command:
    argv: [dpkg-query, --search, "*/cresset-backup.timer"]
  register: cresset_backup_timer
  check_mode: false
  changed_when: false
  failed_when: cresset_backup_timer.rc > 1

- name: Set up the backup timer
  when: cresset_backup_timer.rc == 0
  block:
    - name: Make the directory for the backup's settings
      ansible.builtin.file:
        path: /etc/systemd/system/cresset-backup.service.d
        state: directory
        mode: "0755"

    - name: Say where backups go, and how long they stay
      ansible.builtin.template:
        src: backup.conf.j2
        dest: /etc/systemd/system/cresset-backup.service.d/ansible.conf
        mode: "0644"
      register: cresset_backup_settings

    - name: Turn the timer on or off
      ansible.builtin.systemd:
        name: cresset-backup.timer
        daemon_reload: "{{ cresset_backup_settings.changed }}"
        enabled: "{{ cresset_backup_daily | bool }}"
        state: "{{ 'started' if cresset_backup_daily | bool else 'stopped' }}"
