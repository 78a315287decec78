# `cargo xtask package` provides the files, and fills in the placeholders.

# The files are complete, and the program may be for another architecture.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _buildhost localhost

Name: quoin
Version: @VERSION@
Release: 1
Summary: Replicated block storage
License: Apache-2.0
AutoReqProv: no
Requires: glibc >= @GLIBC@
Requires(post): /usr/sbin/useradd
Requires(preun): coreutils, grep
Recommends: ca-certificates, e2fsprogs, iproute, util-linux

%description
Virtual disks that live on the local disks of several machines and survive the
loss of any one of them. This package has all roles (gateway, storage node,
cluster manager and mover) and the commands for operators.

%install
mkdir -p %{buildroot}
cp -a %{_sourcedir}/. %{buildroot}

%files
%dir /etc/quoin
%config(noreplace) /etc/needrestart/conf.d/quoin.conf
/usr/bin/*
/usr/sbin/*
/usr/lib/firewalld/services/*
/usr/lib/ocf/resource.d/quoin
/usr/lib/quoin
/usr/lib/systemd/system/*
/usr/lib/systemd/system-generators/*
/usr/lib/udev/rules.d/*
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/site-functions/*
%doc /usr/share/doc/quoin
%doc /usr/share/man/man1/*

# These are the Debian package's scripts, with the arguments that dpkg would give them. RPM passes the number of versions
# that will be installed afterwards.
%post
if [ "$1" = 1 ]; then set -- configure ""; else set -- configure earlier; fi
@POSTINST@

%preun
if [ "$1" = 0 ]; then set -- remove; else set -- upgrade; fi
@PRERM@

%postun
if [ "$1" = 0 ]; then set -- remove; else set -- upgrade; fi
@POSTRM@
