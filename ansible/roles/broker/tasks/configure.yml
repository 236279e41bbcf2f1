---
- name: Check whether the broker is installed
  ansible.builtin.stat:
    path: /usr/bin/lockgate
  register: broker_program

- name: Write the broker's secrets
  ansible.builtin.copy:
    content: "{{ item.content }}"
    dest: "{{ item.path }}"
    owner: root
    group: "{{ item.group }}"
    mode: "{{ item.mode }}"
  loop: &private
    - path: /etc/lockgate/environment
      content: |
        {% for name, value in broker_environment | dictsort %}
        {{ name }}={{ value | string | to_json }}
        {% endfor %}
      group: root
      mode: "0600"
      wanted: "{{ broker_environment | length > 0 }}"
    - path: /etc/lockgate/secrets/metrics.token
      content: "{{ broker_metrics_token }}"
      group: lockgate
      mode: "0640"
      wanted: "{{ broker_metrics_token | length > 0 }}"
  loop_control:
    label: "{{ item.path }}"
  when:
    - item.wanted
    - broker_program.stat.exists or not ansible_check_mode
  no_log: true

# Removed credentials must not stay, since they take precedence over the machine's identity.
- name: Remove secrets that are no longer configured
  ansible.builtin.file:
    path: "{{ item.path }}"
    state: absent
  loop: *private
  loop_control:
    label: "{{ item.path }}"
  when: not item.wanted
  no_log: true

- name: Validate and write the configuration
  ansible.builtin.template:
    src: lockgate.toml.j2
    dest: /etc/lockgate/lockgate.toml
    owner: root
    group: root
    mode: "0644"
    validate: "{{ '/usr/bin/lockgate check-config %s' if broker_program.stat.exists else omit }}"
  when: broker_program.stat.exists or not ansible_check_mode

- name: Allow the service to write to its data folder
  when: broker_data != "/var/lib/lockgate" and not broker_cluster_url
  block:
    - name: Create the data folder
      ansible.builtin.file:
        path: "{{ broker_data }}"
        state: directory
        owner: lockgate
        group: lockgate
        mode: "0700"

    - name: Create the folder for systemd overrides
      ansible.builtin.file:
        path: /etc/systemd/system/lockgate.service.d
        state: directory
        owner: root
        group: root
        mode: "0755"

    - name: Add the data folder to the service's writable paths
      ansible.builtin.copy:
        content: |
          [Service]
          ReadWritePaths={{ broker_data }}
        dest: /etc/systemd/system/lockgate.service.d/data.conf
        owner: root
        group: root
        mode: "0644"
