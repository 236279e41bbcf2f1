---
- name: Check the broker's advertised address
  ansible.builtin.assert:
    that: broker_host | lockgate.cluster.bare_host not in ["", "localhost", "127.0.0.1", "::1"]
    fail_msg: "broker_host is {{ broker_host | to_json }}: set it to an address at which clients can reach {{ inventory_hostname }}."
    quiet: true

- name: Check the ports
  ansible.builtin.assert:
    that: broker_ports.values() | map('lockgate.cluster.is_port') is all
    fail_msg: "{{ broker_ports | to_json }}: each port has to be a whole number from 1 to 65535."
    quiet: true

- name: Check that the environment is a dictionary
  ansible.builtin.assert:
    that: broker_environment is mapping
    fail_msg: >-
      broker_environment has to be a dictionary, and values of -e name=value are strings. Use JSON:
      -e '{"broker_environment": {"NAME": "value"} }'
    quiet: true

- name: Check for settings that are no longer accepted
  ansible.builtin.import_tasks: removed.yml
  # The package is also installed with this tag alone.
  tags: [install]

- name: Check the variables for the backup
  ansible.builtin.assert:
    that:
      - broker_cluster_url is match('(s3|az|gs)://.') and broker_backup_url is match('(s3|az|gs)://.')
      - broker_backup_host in broker_members
      - broker_backup_environment is mapping and broker_backup_environment | length > 0
      - broker_backup_copy_seconds | int > 0 and broker_backup_keep | int > 0
    fail_msg: >-
      A backup needs two bucket URLs, a broker of the cluster in broker_backup_host, a dictionary with credentials in
      broker_backup_environment, and numbers from 1.
    quiet: true
  when: broker_backup_url is truthy

- name: Check that the keytab exists
  ansible.builtin.assert:
    that: broker_keytab_file is truthy
    fail_msg: "broker_keytab is {{ broker_keytab | to_json }}: there is no such file on the machine that runs Ansible."
    quiet: true
  when: broker_keytab is truthy

- name: Check that the service can use its ports and its data folder
  lockgate.cluster.broker_requirements:
    host: "{{ broker_host | lockgate.cluster.bare_host }}"
    ports: "{{ broker_ports }}"
    data: "{{ broker_data }}"

- name: Check the init system and the architecture
  ansible.builtin.assert:
    that:
      - ansible_facts.service_mgr == "systemd"
      - ansible_facts.architecture in ["x86_64", "aarch64"]
    fail_msg: >-
      {{ inventory_hostname }} has {{ ansible_facts.service_mgr }} on {{ ansible_facts.architecture }};
      a broker needs systemd on x86_64 or aarch64.
    quiet: true

- name: Get the state of the broker's service
  ansible.builtin.import_tasks: service.yml
