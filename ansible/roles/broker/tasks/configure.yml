---
- name: Check whether the broker is installed
  ansible.builtin.stat:
    path: /usr/bin/lockgate
    get_checksum: false
  register: broker_program

# This comes before the configuration, so that a first start that is interrupted between the two still counts as the first.
- name: Let only the first start create a cluster
  ansible.builtin.import_tasks: creation.yml
  when: broker_program.stat.exists or not ansible_check_mode

- name: Write the keytab
  ansible.builtin.copy:
    src: "{{ broker_keytab_file }}"
    dest: "{{ broker_keytab_path }}"
    owner: root
    group: lockgate
    mode: "0640"
  diff: false
  when:
    - broker_keytab is truthy
    - broker_program.stat.exists or not ansible_check_mode

- name: Install the files that settings name
  when:
    - broker_files | length > 0
    - broker_program.stat.exists or not ansible_check_mode
  block:
    - name: Create the folder for these files
      ansible.builtin.file:
        path: /etc/lockgate/files
        state: directory
        owner: root
        group: root
        mode: "0755"

    - name: Write these files
      ansible.builtin.copy:
        src: "{{ broker_item_source }}"
        dest: /etc/lockgate/files/{{ item.key | basename }}
        owner: root
        group: lockgate
        mode: "0640"
      loop: "{{ broker_files | dict2items }}"
      diff: false

- name: Write the broker's secrets
  ansible.builtin.copy:
    content: "{{ item.content }}"
    dest: "{{ item.path }}"
    owner: root
    group: "{{ item.group }}"
    mode: "{{ item.mode }}"
  loop: "{{ broker_secret_files }}"
  loop_control:
    label: "{{ item.path }}"
  when:
    - item.wanted
    - broker_program.stat.exists or not ansible_check_mode
  no_log: true
  register: broker_secrets

# The configuration is written after the files that it names, so that a broker can start at any moment.
- name: Write the configuration
  ansible.builtin.template:
    src: lockgate.toml.j2
    dest: /etc/lockgate/lockgate.toml
    owner: root
    group: root
    mode: "0644"
  register: broker_config
  when: broker_program.stat.exists or not ansible_check_mode

# Removed credentials must not stay, since they take precedence over the machine's identity.
- name: Remove secrets that are no longer configured
  ansible.builtin.file:
    path: "{{ item.path }}"
    state: absent
  loop: "{{ broker_secret_files }}"
  loop_control:
    label: "{{ item.path }}"
  when:
    - not item.wanted
    - not item.in_use | default(false)
  no_log: true
  register: broker_removed_secrets

# A restart is due when a file is newer than the broker's process. A removed file has no time, so this marker stands in for it.
# The first of `broker_secret_files` is the file with the environment variables.
- name: Note when the broker's variables were removed  # noqa: no-handler
  ansible.builtin.file:
    path: /run/lockgate-removed
    state: touch
    mode: "0600"
  when: broker_removed_secrets.results[0] is changed

- name: List the installed files
  ansible.builtin.command: sh -c '[ ! -d /etc/lockgate/files ] || ls /etc/lockgate/files'
  register: broker_installed_files
  changed_when: false
  check_mode: false

- name: Remove files that are no longer configured
  ansible.builtin.file:
    path: /etc/lockgate/files/{{ item }}
    state: absent
  loop: "{{ broker_installed_files.stdout_lines | difference(broker_files | list) }}"

- name: Remove a keytab that is no longer configured
  ansible.builtin.file:
    path: "{{ broker_keytab_path }}"
    state: absent
  when:
    - broker_keytab is falsy
    - broker_keytab_path not in broker_extra_config

- name: Allow the service to write to its data folder
  when: broker_data != "/var/lib/lockgate"
  block:
    - name: Create the data folder
      ansible.builtin.file:
        path: "{{ broker_data }}"
        state: directory
        owner: lockgate
        group: lockgate
        mode: "0700"

    # The path is quoted only if it contains a space, a quote or a backslash. Each % is doubled, because systemd would expand it.
    - name: Add the data folder to the service's writable paths
      ansible.builtin.copy:
        content: |
          [Service]
          ReadWritePaths={{ (broker_data | lockgate.cluster.to_systemd if broker_data is search('[ "\x27\\\\]') else broker_data) | replace('%', '%%') }}
        dest: /etc/systemd/system/lockgate.service.d/data.conf
        owner: root
        group: root
        mode: "0644"

# Of the secrets, only the first one counts: the broker reads its environment variables only at its start.
- name: Note whether the settings change
  ansible.builtin.set_fact:
    broker_settings_change: "{{ [broker_config, broker_secrets.results[0], broker_removed_secrets.results[0]] | select('changed') | list | length > 0 }}"
