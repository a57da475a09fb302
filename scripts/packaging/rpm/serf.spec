# The RPM package. scripts/package fills in the version, and puts the installed files and the scripts into `_topdir`.

# With these settings, the same files produce an identical package.
%define _buildhost localhost
%define use_source_date_epoch_as_buildtime 1
# The formats that RHEL 8 and SUSE 15 can read, whatever the defaults of this rpmbuild are. FIPS mode requires SHA-256,
# which has the number 8.
%define _rpmformat 4
%define _binary_payload w6.xzdio
%define _binary_filedigest_algorithm 8
# The programs have to be the same as in the other packages, so rpmbuild must not strip them or add debug files.
%define __spec_install_post %{nil}
%define debug_package %{nil}
%define _build_id_links none

Name: serf
Version: @VERSION@
Release: 1
Summary: Cluster membership, failure detection and events
License: MIT OR Apache-2.0
Packager: The Serf authors <serf@localhost>
# The programs are static, so only the scripts have dependencies. Red Hat and SUSE have different names for the package
# with useradd.
AutoReqProv: no
Requires(pre): (shadow-utils or shadow)
Requires(pre,post,preun,postun): coreutils
Requires(pre,post,preun): grep, sed
Requires(post): gawk
# A container needs no systemd. If one transaction installs both, systemctl has to exist before the service is enabled.
OrderWithRequires: systemd

%description
Serf shows which hosts of a cluster are running. A small agent runs on each
host. The agents find each other by gossip, detect a failed host within
seconds, and run scripts for events and queries. There is no central server
and no leader.

This program replaces HashiCorp's Serf, which is no longer released. The
commands, the configuration files and the protocols are the same.

%install
mkdir -p "%{buildroot}"
cp -a "%{_topdir}/files/usr" "%{buildroot}"

%pre -f %{_topdir}/pre

%post -f %{_topdir}/post

%preun -f %{_topdir}/preun

%postun -f %{_topdir}/postun

%files
# The scripts create /etc/serf and /var/lib/serf. If the package contained them, each upgrade would reset their owners
# and modes, and would add the example to the configuration of an agent that is already in a cluster.
%defattr(644, root, root, 755)
%attr(755, root, root) /usr/bin/*
/usr/lib/systemd/system/*
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/site-functions/*
/usr/share/man/man*/*
/usr/share/serf
%license /usr/share/licenses/serf
