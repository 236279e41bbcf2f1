---
# Once per cluster, on its first broker in this run.
- name: Run the steps of the CA rotation
  ansible.builtin.command: "{{ broker_lockgate }} cluster rotate-ca {{ item }}"
  loop: "{{ broker_steps | select('in', broker_rotation_steps | default(broker_steps)) }}"
  changed_when: true
  when: inventory_hostname == broker_members | intersect(ansible_play_hosts_all) | first

- name: Rotate the passwords of the initial users
  ansible.builtin.command: "{{ broker_lockgate }} cluster rotate-password {{ item }}"
  loop: "{{ broker_users | default([]) }}"
  changed_when: true
  when:
    - inventory_hostname == broker_members | intersect(ansible_play_hosts_all) | first
    - "'finish' in broker_rotation_steps | default(['finish'])"
