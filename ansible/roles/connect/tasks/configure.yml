---
- name: Create the folders for configuration and secrets
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    owner: root
    group: lockgate-connect
    mode: "0750"
  loop: ["{{ connect_folder }}", "{{ connect_folder }}/secrets"]

- name: Copy the certificates and the key
  ansible.builtin.copy:
    src: "{{ [connect_inventory, item.value] | path_join }}"
    dest: "{{ connect_folder }}/{{ item.key }}.pem"
    owner: root
    group: root
    mode: "0600"
  loop: "{{ {'certificate': connect_certificate, 'key': connect_key, 'ca': connect_ca} | dict2items }}"
  diff: false

- name: Write the configuration
  ansible.builtin.template:
    src: "{{ item }}.j2"
    dest: "{{ connect_folder }}/{{ item }}"
    owner: root
    group: lockgate-connect
    mode: "0640"
  loop: [worker.properties, logins.properties, status.json]
  # These files contain passwords.
  diff: false

- name: Write the files without secrets
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: "{{ connect_folder }}/{{ item }}"
    owner: root
    group: lockgate-connect
    mode: "0640"
  loop: [jaas.conf, log4j.properties, log4j2.properties, status.py, stores.sh]

- name: Write the units
  ansible.builtin.template:
    src: "{{ item }}.j2"
    dest: /etc/systemd/system/{{ item }}
    owner: root
    group: root
    mode: "0644"
  loop: [lockgate-connect.service, lockgate-connect-status.service]

# Checksums decide about a restart, because a handler would be forgotten if the run were interrupted.
- name: Check whether the worker has been healthy with these files
  ansible.builtin.command: sha256sum --check --status /var/cache/lockgate-connect.started
  register: connect_started
  changed_when: false
  failed_when: false
  check_mode: false

- name: Convert the certificates for Java
  ansible.builtin.command:
    cmd: sh stores.sh
    chdir: "{{ connect_folder }}"
  changed_when: true
  when: connect_started.rc != 0

- name: Start or restart the worker
  ansible.builtin.systemd_service:
    name: "{{ item }}"
    state: "{{ 'restarted' if connect_started.rc != 0 or connect_restart | bool else 'started' }}"
    enabled: true
    daemon_reload: true
  loop: [lockgate-connect, lockgate-connect-status]

- name: Wait until the worker is healthy
  ansible.builtin.command: python3 {{ connect_folder }}/status.py {{ connect_ready_timeout | int }}
  changed_when: false

- name: Note the files with which the worker is healthy
  ansible.builtin.shell:
    cmd: >-
      sha256sum {{ connect_folder }}/*.properties {{ connect_folder }}/*.pem {{ connect_folder }}/jaas.conf {{ connect_folder }}/status.*
      /etc/systemd/system/lockgate-connect*.service >/var/cache/lockgate-connect.started && chmod 600 /var/cache/lockgate-connect.started
  changed_when: true
  when: connect_started.rc != 0
