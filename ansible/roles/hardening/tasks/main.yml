---
- name: Refuse to disable passwords while Ansible uses one
  ansible.builtin.assert:
    that: ansible_password is not defined and ansible_ssh_pass is not defined
    fail_msg: >-
      Ansible connects to this machine with a password, but this role disables password authentication.
      Install an SSH key first, or set hardening_enabled to false.
    quiet: true

- name: Check that all sources are IP addresses or CIDR blocks
  ansible.builtin.assert:
    that: item.value | reject('match', '^[0-9a-fA-F:.]+(/[0-9]+)?$') | list | length == 0
    fail_msg: >-
      {{ item.key }} is {{ item.value | to_json }}: every item has to be an address or a network. The default uses ansible_host of
      the hosts in the inventory: set it to an address for each host, or set the variable.
    quiet: true
  loop: "{{ hardening_sources | dict2items }}"
  loop_control:
    label: "{{ item.key }}"

# Most machines have nftables already, and may have no access to a package repository.
- name: Check whether nftables is installed
  ansible.builtin.stat:
    path: /usr/sbin/nft
  register: hardening_nft

- name: Install nftables on Debian and Ubuntu
  ansible.builtin.apt:
    lock_timeout: 600
    name: nftables
    update_cache: true
    cache_valid_time: 3600
  when:
    - ansible_facts.os_family == "Debian"
    - not hardening_nft.stat.exists

- name: Install nftables on RHEL-compatible systems
  ansible.builtin.dnf:
    name: nftables
  when:
    - ansible_facts.os_family == "RedHat"
    - not hardening_nft.stat.exists

- name: Check for other firewalls
  ansible.builtin.service_facts:

- name: Disable other firewalls
  ansible.builtin.systemd_service:
    name: "{{ item }}"
    state: stopped
    enabled: false
    masked: true
  loop: [firewalld, ufw]
  when: ansible_facts.services[item ~ '.service'].status | default('not-found') not in ['not-found', 'masked']

- name: Validate and write the firewall rules
  ansible.builtin.template:
    src: nftables.conf.j2
    dest: "{{ hardening_rules }}"
    owner: root
    group: root
    mode: "0644"
    validate: nft --check --file %s

- name: Enable the firewall at boot
  ansible.builtin.systemd_service:
    name: nftables
    enabled: true
    state: started

- name: Write the sysctl settings
  ansible.builtin.copy:
    src: sysctl.conf
    dest: /etc/sysctl.d/60-lockgate.conf
    owner: root
    group: root
    mode: "0644"

- name: Check for an SSH server
  ansible.builtin.stat:
    path: /etc/ssh/sshd_config.d
  register: hardening_sshd

# The first value of a setting applies, and cloud-init also has a file.
- name: Disable SSH password authentication
  ansible.builtin.copy:
    src: sshd.conf
    dest: /etc/ssh/sshd_config.d/00-lockgate.conf
    owner: root
    group: root
    mode: "0600"
  when: hardening_sshd.stat.exists

# Always, because an earlier run may have been interrupted after it wrote the file.
- name: Load the firewall rules
  ansible.builtin.command: nft --file {{ hardening_rules }}
  changed_when: false

# In containers, some settings belong to the host and cannot be changed.
- name: Load the sysctl settings
  ansible.builtin.command: sysctl --ignore --load /etc/sysctl.d/60-lockgate.conf
  changed_when: false
  failed_when: false

- name: Reload the SSH server
  ansible.builtin.systemd_service:
    name: "{{ 'ssh' if ansible_facts.os_family == 'Debian' else 'sshd' }}"
    state: reloaded
  changed_when: false
  when: hardening_sshd.stat.exists
