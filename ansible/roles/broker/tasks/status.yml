---
- name: Get the state of the broker's service
  ansible.builtin.import_tasks: service.yml

- name: Get the status from the first reachable broker of each cluster
  ansible.builtin.command: "{{ broker_lockgate }} cluster status"
  register: broker_status
  changed_when: false
  # A status with problems is shown before the play fails.
  failed_when: broker_status.stdout is falsy
  when: inventory_hostname == broker_first_member

- name: Show the status
  ansible.builtin.debug:
    var: broker_status.stdout_lines
  when: broker_status is not skipped

- name: Fail if clients cannot write or read some records
  ansible.builtin.fail:
    msg: "{{ broker_status.stderr }}"
  when: broker_status.rc | default(0) != 0
