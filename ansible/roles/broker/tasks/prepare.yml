---
# install.yml checks the new settings before it replaces a program.
- name: Install the package
  ansible.builtin.import_tasks: install.yml
  vars:
    # A run with the tag `install` alone has no facts of the service, and writes no settings.
    broker_has_new_settings: "{{ broker_service is defined }}"
  tags: [install]

- name: Check the settings with the installed program
  ansible.builtin.include_tasks: check.yml
  vars:
    broker_has_new_settings: true
  when:
    - not broker_was_checked | default(false)
    # The program that is to be replaced may not know the new settings.
    - not (ansible_check_mode and broker_package_changes | default(false))

- name: Stop at a problem
  ansible.builtin.import_tasks: verdict.yml

- name: Configure the broker
  ansible.builtin.import_tasks: configure.yml
