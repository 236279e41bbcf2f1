---
- name: Check the requirements
  ansible.builtin.import_tasks: preflight.yml

- name: Install and configure the broker
  ansible.builtin.import_tasks: prepare.yml

- name: Start the broker
  ansible.builtin.import_tasks: run.yml
