# Packages the files that dist.sh has staged. The scriptlets are the Debian package's maintainer scripts.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _binary_payload w6.gzdio
%global _rpmfilename %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm
# The same input gives the same package.
%global _buildhost localhost
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1

Name: orc
Version: %{orc_version}
Release: 1
Summary: Container engine with the Docker, Compose, Swarm and Kubernetes APIs
License: MIT OR Apache-2.0
AutoReqProv: no
Requires(post): (shadow-utils or shadow)
Recommends: ca-certificates, passt
Suggests: git

%description
orc runs containers and Compose projects on one host or on a cluster. It is a
single static binary and can be installed beside Docker.

%install
mkdir -p %{buildroot}
cp -a %{orc_root}/usr %{buildroot}
install -D -m 644 -t %{buildroot}/usr/lib/systemd/system %{orc_packaging}/systemd/*

%post
set -- configure
%include %{orc_packaging}/debian/postinst

%preun
# The argument counts the versions that remain. In an upgrade, this runs after the new version has started.
[ "$1" = 0 ] || exit 0
set -- remove
%include %{orc_packaging}/debian/prerm

%postun
[ "$1" = 0 ] || exit 0
postrm() {
%include %{orc_packaging}/debian/postrm
}
postrm remove
postrm purge

%files
/usr/bin/orc
/usr/lib/systemd/system/*
/usr/share/bash-completion/completions/orc
/usr/share/doc/orc
/usr/share/fish/vendor_completions.d/orc.fish
/usr/share/man/man1/*
/usr/share/zsh/site-functions/_orc
