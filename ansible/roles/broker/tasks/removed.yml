---
# A problem on one machine stops the playbook on all, before any broker is touched.
- name: Refuse variables and settings that no longer exist
  ansible.builtin.assert:
    that: broker_removed | length == 0
    fail_msg: >-
      Remove {{ broker_removed | join(', ') }} from the inventory, and run the playbook again. They no longer exist:
      see the upgrade steps in the changelog.
    quiet: true
  vars:
    # An upgrade writes no settings, so it may lack the secrets that these variables refer to.
    broker_removed: >-
      {{ query('ansible.builtin.varnames', '^broker_(journal_wait_ms|alert_without_members)$') | sort
         + broker_extra_config | default('') | lockgate.cluster.removed_settings(broker_environment | default({})) }}
  any_errors_fatal: true

- name: Refuse a backup in the cluster's own bucket
  ansible.builtin.assert:
    that: broker_backup_url | lockgate.cluster.bucket_location != broker_cluster_url | lockgate.cluster.bucket_location
    fail_msg: >-
      broker_backup_url: the backup is in the cluster's own bucket, and would be lost with it; use another bucket, best in another account.
    quiet: true
  when: broker_backup_url is truthy
  any_errors_fatal: true

- name: Look for removed settings in files that the role does not write  # noqa: command-instead-of-shell
  ansible.builtin.shell:
    cmd: |
      {{ lookup('ansible.builtin.file', 'removed_settings.sh') }}
      report_removed_settings
  register: broker_left_settings
  changed_when: false
  check_mode: false

- name: Refuse these settings on the machine
  ansible.builtin.assert:
    that: broker_left_settings.stdout_lines | length == 0
    fail_msg: "{{ broker_left_settings.stdout_lines | map('regex_replace', '^problem: ', '') | list }}"
    quiet: true
  any_errors_fatal: true
