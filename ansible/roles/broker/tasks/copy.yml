---
- name: Write the files of the scheduled copy
  ansible.builtin.copy:
    content: "{{ item.content }}"
    dest: "{{ item.path }}"
    owner: root
    group: root
    mode: "{{ item.mode | default('0644') }}"
  loop:
    - "{{ broker_copy_credentials }}"
    - path: /etc/systemd/system/lockgate-scheduled-copy.service
      content: "{{ lookup('ansible.builtin.file', 'lockgate-scheduled-copy.service', rstrip=false) }}"
    - path: /etc/systemd/system/lockgate-scheduled-copy.timer
      content: "{{ lookup('ansible.builtin.template', 'lockgate-scheduled-copy.timer.j2') }}"
  no_log: true
  register: broker_copy_files

- name: Start the timer of the copy
  ansible.builtin.systemd_service:
    name: lockgate-scheduled-copy.timer
    state: started
    enabled: true
    daemon_reload: true
  when: not (ansible_check_mode and broker_copy_files is changed)
