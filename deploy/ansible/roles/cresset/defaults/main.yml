---
# docs/guides/ansible.md describes each variable. `cresset_packages` is required.
cresset_config: {}
cresset_files: {}
cresset_pin: ""
cresset_softhsm: false
cresset_service_settings: []
cresset_certbot_certificates: []
cresset_backup_dir: /var/backups/cresset
cresset_backup_daily: true
cresset_backup_keep: 30d
cresset_enrolment: {}
cresset_exchange_dir: "{{ inventory_dir }}/exchange"
