---
- name: Check the steps of the rotation
  ansible.builtin.assert:
    that: broker_chosen_steps | difference(['begin', 'switch', 'finish']) | length == 0
    fail_msg: "broker_rotation_steps is {{ broker_chosen_steps | to_json }}: the steps are begin, switch and finish."
    quiet: true

- name: Get the state of the broker's service
  ansible.builtin.import_tasks: service.yml

# This runs once per cluster, on the cluster's first reachable broker in this run.
- name: Run the steps of the CA rotation
  ansible.builtin.command: "{{ broker_lockgate }} cluster rotate-ca {{ item }}"
  loop: "{{ broker_steps | select('in', broker_chosen_steps) }}"
  changed_when: true
  when: inventory_hostname == broker_first_member

- name: Rotate the passwords of the initial users
  ansible.builtin.command: "{{ broker_lockgate }} cluster rotate-password {{ item }}"
  loop: "{{ broker_users | default([]) }}"
  changed_when: true
  when:
    - inventory_hostname == broker_first_member
    - "'finish' in broker_chosen_steps"
