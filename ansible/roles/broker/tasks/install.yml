---
# With `broker_newest`, an installed package is replaced by the newest one.
- name: Copy the package to the machine
  ansible.builtin.copy:
    src: "{{ broker_package }}"
    dest: "/var/cache/{{ broker_package | basename }}"
    owner: root
    group: root
    mode: "0644"
  when: broker_package | length > 0

# `lockgate fleet` can install the program without a package. Such a program stays, unless a package is named.
- name: Check whether the program was installed without a package
  ansible.builtin.shell: |
    test -x /usr/bin/lockgate && ! {{ "dpkg-query --search" if ansible_facts.os_family == "Debian" else "rpm --query --file" }} /usr/bin/lockgate
  register: broker_unpackaged
  changed_when: false
  check_mode: false
  failed_when: false
  when: broker_package | length == 0

- name: Install the package on Debian and Ubuntu
  ansible.builtin.apt:
    lock_timeout: 600
    deb: "{{ ('/var/cache/' ~ (broker_package | basename)) if broker_package else omit }}"
    name: "{{ omit if broker_package else ('lockgate=' ~ broker_package_version if broker_package_version else 'lockgate') }}"
    state: &state "{{ 'latest' if broker_newest | default(false) | bool and not broker_package and not broker_package_version else 'present' }}"
    update_cache: "{{ omit if broker_package else true }}"
    cache_valid_time: "{{ omit if broker_package else (0 if broker_newest | default(false) | bool else 3600) }}"
  when:
    - broker_unpackaged.rc | default(1) != 0
    - ansible_facts.os_family == "Debian"
    - not ansible_check_mode or not broker_package

- name: Install the package on RHEL-compatible systems
  ansible.builtin.dnf:
    name: >-
      {{ ('/var/cache/' ~ (broker_package | basename)) if broker_package
         else ('lockgate-' ~ broker_package_version if broker_package_version else 'lockgate') }}
    state: *state
    update_cache: "{{ broker_newest | default(false) | bool }}"
    disable_gpg_check: "{{ broker_package | length > 0 }}"
  when:
    - broker_unpackaged.rc | default(1) != 0
    - ansible_facts.os_family == "RedHat"
    - not ansible_check_mode or not broker_package
