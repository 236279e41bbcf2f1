---
- name: Install the package
  ansible.builtin.import_tasks: install.yml
  tags: [install]

- name: Configure the broker
  ansible.builtin.import_tasks: configure.yml
