# Installs Serf on the hosts of the group `serf`, and connects them to an encrypted cluster. Run it again to add hosts
# or to upgrade them. The first host creates the key, which is stored only on the hosts.
#
#   printf '[serf]\nweb-1\nweb-2\nweb-3\n' > hosts
#   ansible-playbook -i hosts ansible.yaml -e serf_packages="$HOME/Downloads"
#
# Variables:
#   serf_packages   absolute path of the folder with the packages of one release, on the machine that runs Ansible
#                   (default: target/package, where scripts/package puts them). Debian and its relatives get the Debian
#                   package. Red Hat's systems and SUSE get the RPM package, unless they already have the archive. All
#                   other systems get the archive
#   serf_bind       address of a host for the cluster. The first host needs it if it has several addresses
- name: Find the members of an existing cluster
  hosts: serf
  become: true
  environment: &serf_environment
    # On some systems, sudo leaves out the folder of the archive's programs.
    PATH: "{{ ansible_facts.env.PATH | default('/usr/sbin:/usr/bin:/sbin:/bin') }}:/usr/local/bin"
  tasks:
    - name: Look for a key
      ansible.builtin.shell: >-
        test -e /var/lib/serf/keyring
        || grep -qsE '"(encrypt_key|encrypt_key_file|keyring_file)" *: *"[^"]' /etc/serf/*.json
      register: serf_key
      changed_when: false
      failed_when: false
      check_mode: false

    # The RPM package refuses to be installed beside the archive.
    - name: Look for an installation from the archive
      ansible.builtin.stat:
        path: /usr/local/bin/serf
        get_checksum: false
      register: serf_archive_program

    - name: Ask a running agent for its name
      ansible.builtin.command: serf info -format=json
      register: serf_info
      changed_when: false
      failed_when: false

    - name: Remember whether the host is a member
      ansible.builtin.set_fact:
        serf_is_member: "{{ serf_key.rc == 0 }}"

    - name: Remember the name of a running member
      ansible.builtin.set_fact:
        serf_name: "{{ (serf_info.stdout | from_json).agent.name }}"
      when: serf_is_member and serf_info is not skipped and serf_info.rc == 0

# One host at a time, so that an upgrade does not cost an election its majority, and stops at the first failure.
- name: Install Serf, and create or join the cluster
  hosts: serf
  become: true
  gather_facts: false
  serial: 1
  environment: *serf_environment
  vars:
    serf_folder: "{{ serf_packages | default(playbook_dir ~ '/../../target/package') }}"
    serf_renamed_processors: {i386: i686, armv8l: armv7, armv7l: armv7, armv6l: arm}
    # Ansible reports the processor of the kernel. A 32-bit system can have a 64-bit kernel, as on a Raspberry Pi.
    serf_is_32_bit: "{{ ansible_facts.userspace_bits == '32' }}"
    serf_32_bit_processors: "{{ {'aarch64': 'armv7', 'x86_64': 'i686'} if serf_is_32_bit else {} }}"
    serf_processor: >-
      {{ serf_32_bit_processors[ansible_facts.architecture]
         | default(serf_renamed_processors[ansible_facts.architecture]) | default(ansible_facts.architecture) }}
    serf_debian_processors: {x86_64: amd64, i686: i386, aarch64: arm64, armv7: armhf, riscv64: riscv64}
    serf_uses_deb: "{{ ansible_facts.os_family == 'Debian' and serf_processor in serf_debian_processors }}"
    serf_uses_rpm: >-
      {{ ansible_facts.os_family in ['RedHat', 'Suse'] and serf_processor in ['x86_64', 'aarch64']
         and not serf_archive_program.stat.exists }}
    serf_pattern: >-
      {{ 'serf_*_' ~ serf_debian_processors[serf_processor] ~ '.deb' if serf_uses_deb
         else 'serf-*.' ~ serf_processor ~ '.rpm' if serf_uses_rpm
         else 'serf-*-' ~ serf_processor ~ '-linux.tar.gz' }}
    serf_files: "{{ query('ansible.builtin.fileglob', serf_folder ~ '/' ~ serf_pattern) }}"
    serf_copy: /var/cache/serf/{{ serf_files[0] | basename }}
    serf_bind_flag: "{{ ['-bind=' ~ serf_bind] if serf_bind is defined else [] }}"
    serf_examined: "{{ groups.serf | map('extract', hostvars) | selectattr('serf_is_member', 'defined') | list }}"
    serf_members: "{{ serf_examined | selectattr('serf_is_member') | map(attribute='inventory_hostname') | list }}"
    serf_running: "{{ serf_examined | selectattr('serf_name', 'defined') | map(attribute='serf_name') | list }}"
    serf_listed: "{{ (serf_alive.stdout | default('{}', true) | from_json).members | default([], true) }}"
    serf_missing: "{{ serf_running | difference(serf_listed | map(attribute='name')) }}"
    # Ansible also evaluates `delegate_to` for a task that it skips, so the last choice is the host itself.
    serf_token_host: >-
      {{ (serf_examined | selectattr('serf_name', 'defined') | map(attribute='inventory_hostname') | list
          + serf_members + [inventory_hostname]) | first }}
    serf_stopped: "{{ serf_examined | selectattr('serf_is_member') | selectattr('serf_name', 'undefined') | list }}"
    serf_unreachable: "{{ ansible_play_hosts_all | difference(serf_examined | map(attribute='inventory_hostname')) }}"
    serf_down: "{{ serf_unreachable + serf_stopped | map(attribute='inventory_hostname') | list }}"
  tasks:
    - name: Check that there is exactly one package
      ansible.builtin.assert:
        that: serf_files | length == 1
        fail_msg: "{{ serf_folder }} has to contain exactly one file {{ serf_pattern }}. Set serf_packages."
        quiet: true

    # A host that has not been examined may have a key, and a second key would start a second cluster.
    - name: Check that no cluster can be overlooked
      ansible.builtin.assert:
        that: serf_members | length > 0 or serf_examined | length == groups.serf | length
        fail_msg: None of these hosts is a member. Add a member to --limit, or make all hosts of the group reachable.
        quiet: true

    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ serf_files[0] }}"
        dest: /var/cache/serf/
        mode: "0644"

    - name: Skip the steps that need the package, in a run with --check
      ansible.builtin.meta: end_host
      when: ansible_check_mode

    # An upgrade restarts the agent. If another voter is down as well, an election can lose its majority.
    - name: Check that the cluster can spare this member
      ansible.builtin.assert:
        that: serf_down | length == 0
        fail_msg: >-
          These hosts or their agents are down: {{ serf_down | join(', ') }}. An upgrade of this host would stop a further
          agent. Start them, or go on without them: --limit='!{{ serf_down | join(',!') }}'
        quiet: true
      when: serf_name is defined

    - &check_members
      name: Check that the host is in one cluster with all running members
      when: serf_name is defined
      block:
        - name: Wait until the agent lists them
          ansible.builtin.command: serf members -status=alive -format=json
          register: serf_alive
          changed_when: false
          until: serf_missing | length == 0
          retries: 15
          delay: 3
      rescue:
        - name: Report the missing members
          ansible.builtin.fail:
            msg: >-
              This host does not list these running members as alive: {{ serf_missing | join(', ') }}.
              Check the firewall, and that all hosts belong to the same cluster.

    # The module `apt` takes a package for installed as soon as it has been unpacked.
    - name: Complete an interrupted installation of the Debian package
      ansible.builtin.shell: '[ -z "$(dpkg --audit serf 2> /dev/null)" ] || dpkg --force-confold --install "$PACKAGE"'
      environment:
        PACKAGE: "{{ serf_copy }}"
      register: serf_completion
      changed_when: serf_completion.stdout != ''
      when: serf_uses_deb

    - name: Install the Debian package
      ansible.builtin.apt:
        deb: "{{ serf_copy }}"
      when: serf_uses_deb

    # rpm works on all of these systems, whereas ansible-core has no module for zypper. An interrupted installation
    # leaves the file `.new-installation`, and an interrupted upgrade leaves two versions in the database. The package
    # has no signature, which the rpm of Fedora 45 demands by default.
    - name: Install the RPM package
      ansible.builtin.shell: |
        set -e
        if [ "$(rpm --query serf)" != "$(rpm --query --nosignature --package "$PACKAGE")" ] \
            || [ -e /etc/serf/.new-installation ]; then
            rpm --upgrade --verbose --nosignature --replacepkgs "$PACKAGE"
        fi
      environment:
        PACKAGE: "{{ serf_copy }}"
      register: serf_rpm_installation
      changed_when: serf_rpm_installation.stdout != ''
      when: serf_uses_rpm

    # A package only warns if the agent would not start again, and leaves the old one running. This task then fails, and
    # completes the upgrade in the first run after the correction.
    - name: Restart an agent that the upgrade has left running
      ansible.builtin.shell: |
        pid=$(cat /run/serf.pid 2> /dev/null || systemctl show --value --property=MainPID serf.service)
        grep -qsx "$pid" /run/serf.outdated || exit 0
        echo restarting
        [ ! -e /run/serf.pid ] || exec /etc/init.d/serf restart
        serf --check-service
        [ $? != 78 ] && systemctl restart serf.service
      register: serf_restart
      changed_when: serf_restart.stdout != ''
      when: serf_uses_deb or serf_uses_rpm

    # The file `installed` is written last, so that the next run repeats an installation that was interrupted.
    - name: Install the archive
      ansible.builtin.shell: |
        set -e
        checksum=$(sha256sum < "$ARCHIVE")
        if [ -x /usr/local/bin/serf ] && [ -f installed ] && [ "$(cat installed)" = "$checksum" ]; then
            exit
        fi
        rm -rf installed unpacked
        mkdir unpacked
        tar -xzf "$ARCHIVE" -C unpacked --strip-components=1
        unpacked/install
        echo "$checksum" > installed
      args:
        chdir: /var/cache/serf
      environment:
        ARCHIVE: "{{ serf_copy }}"
      register: serf_installation
      changed_when: serf_installation.stdout != ''
      when: not serf_uses_deb and not serf_uses_rpm

    - name: Create the cluster
      ansible.builtin.command:
        argv: "{{ ['serf', 'init'] + serf_bind_flag }}"
      when: serf_members | length == 0

    - name: Join the cluster
      when: serf_members | length > 0 and not serf_is_member
      block:
        # The token contains the key, so it passes from host to host without being printed or stored.
        - name: Get a token from a member
          ansible.builtin.command: serf init -token
          delegate_to: "{{ serf_token_host }}"
          register: serf_token
          changed_when: false
          failed_when: false
          no_log: true

        - name: Join with the token
          ansible.builtin.command:
            argv: "{{ ['serf', 'init', '-join'] + serf_bind_flag }}"
            stdin: "{{ serf_token.stdout }}"
          when: serf_token.rc == 0
          register: serf_join
          failed_when: false
          no_log: true

        # `no_log` also hides the errors of the two commands, which do not contain the key.
        - name: Report why the host has not joined
          ansible.builtin.fail:
            msg: "{{ serf_join.stderr if serf_token.rc == 0 else serf_token_host ~ ': ' ~ serf_token.stderr }}"
          when: serf_token.rc != 0 or serf_join.rc != 0

    - name: Remember that the host is a member
      ansible.builtin.set_fact:
        serf_is_member: true

    - name: Wait until the agent is ready
      ansible.builtin.command: serf ready -wait=3m
      changed_when: false

    - name: Ask the agent for its name
      ansible.builtin.command: serf info -format=json
      register: serf_info
      changed_when: false

    - name: Check that the agent encrypts
      ansible.builtin.assert:
        that: (serf_info.stdout | from_json).serf.encrypted == 'true'
        fail_msg: This host has a key, but its agent does not use it. Run `serf init` there.
        quiet: true

    - name: Remember that the following hosts have to list this one
      ansible.builtin.set_fact:
        serf_name: "{{ (serf_info.stdout | from_json).agent.name }}"

    # An agent without seeds is ready even if it is alone, so the check from above is repeated.
    - *check_members
