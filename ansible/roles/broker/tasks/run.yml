---
- name: Note whether the broker is new
  ansible.builtin.set_fact:
    broker_is_new: "{{ not broker_service.enabled and not broker_service.active }}"

- name: Check the connections to the other brokers
  ansible.builtin.include_tasks: peers.yml
  when:
    - broker_is_new
    - broker_members | length > 1
    - not ansible_check_mode

- name: Start the broker and wait for it
  when: broker_program.stat.exists or not ansible_check_mode
  block:
    # The task does not wait, because a broker in a cluster becomes ready only after the others have started.
    - name: Start the broker
      ansible.builtin.systemd_service:
        name: lockgate
        # A broker that waits for its bucket serves no client, and reads corrected keys only at its start. The same holds for
        # one that has lost its cluster, and the permission to start empty.
        state: "{{ 'restarted' if broker_service.waits_for_bucket or (broker_permitted is changed and not broker_service.ready) else 'started' }}"
        daemon_reload: true
        no_block: true

    - name: Wait until the broker is ready
      ansible.builtin.include_tasks: ready.yml
      when:
        - not ansible_check_mode
        # A running broker may need its new settings to become ready, such as new keys. The summary asks for its restart.
        - broker_service.ready or not broker_service.active or not (broker_settings_change or broker_service.needs_restart)

    # The service is enabled last, so that a broker counts as new until it has been ready.
    - name: Start the broker at boot
      ansible.builtin.systemd_service:
        name: lockgate
        enabled: true
  rescue:
    - name: Keep the reason of the failure
      ansible.builtin.set_fact:
        broker_failure: >-
          {{ ansible_failed_result.msg | default('') }}{{ ' ' ~ broker_creation_advice if broker_refuses_creation else '' }}
        # Only running brokers recover a shard that waits, or take the command that accepts the loss.
        broker_gives_up: "{{ broker_is_new and 'waits for the journal member' not in ansible_failed_result.msg | default('') }}"
      vars:
        broker_refuses_creation: "{{ '`cluster.create` is false' in ansible_failed_result.log | default([]) | join }}"
        broker_creation_advice: >-
          It has found no data. Restore it, or to start empty on purpose, run the playbook once with -e broker_cluster_create=true.

    - name: Stop a new broker that did not become ready
      ansible.builtin.systemd_service:
        name: lockgate
        state: stopped
      when: broker_gives_up

    - name: Report the failure
      ansible.builtin.fail:
        msg: "{{ broker_failure }}{{ ' The new broker was stopped. Fix the cause and run the playbook again.' if broker_gives_up else '' }}"

- name: Schedule the copy to the backup on one machine
  ansible.builtin.include_tasks:
    file: "{{ 'copy.yml' if broker_copy_credentials.wanted else 'no_copy.yml' }}"
