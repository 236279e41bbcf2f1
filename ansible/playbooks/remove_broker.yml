---
# --limit BROKER: hands over the broker's shards and stops it permanently. Then it can be removed from the inventory.
- name: Check the inventory
  ansible.builtin.import_playbook: check_inventory.yml

- name: Remove brokers from their cluster
  hosts: lockgate_brokers
  become: true
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Refuse to remove all brokers at once
      ansible.builtin.assert:
        that: ansible_limit is defined
        fail_msg: Select the brokers to remove with --limit. Without it, the playbook applies to all brokers.

    - name: Get the status of the cluster
      ansible.builtin.include_role:
        name: lockgate.cluster.broker
        tasks_from: look
        public: true

    - name: Refuse to stop a broker if the status of its cluster is unknown
      ansible.builtin.assert:
        that: broker_asked.rc == 0
        fail_msg: >-
          The status of the cluster is unknown, so {{ inventory_hostname }} keeps running. {{ broker_asked.stderr }}

    - name: Refuse to stop a broker whose journal records a shard waits for
      ansible.builtin.assert:
        that: not (broker_is_awaited | bool and broker_service.running is truthy)
        fail_msg: >-
          {{ inventory_hostname }} keeps journal records that a shard waits for, so it keeps running. See lockgate cluster status

    - name: Refuse to stop the last broker of a cluster
      ansible.builtin.assert:
        that: broker_id | int < 0 or broker_count | int > 1
        fail_msg: >-
          {{ inventory_hostname }} is the last broker of its cluster. To stop it and make its topics unavailable, run:
          systemctl disable --now lockgate

    - name: Move its shards to the other brokers
      ansible.builtin.command: "{{ broker_lockgate }} broker drain {{ broker_id }} --wait"
      changed_when: true
      when: broker_id | int >= 0

    - name: Stop and disable the broker
      ansible.builtin.include_role:
        name: lockgate.cluster.broker
        tasks_from: stop

- name: Sum up
  ansible.builtin.import_playbook: summary.yml
  vars:
    summary_stops_brokers: true
    summary_steps: Delete the removed brokers from the inventory, and run lockgate.cluster.site without --limit.
