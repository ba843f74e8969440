# Defines the .deb and the .rpm for nfpm (https://nfpm.goreleaser.com/docs/configuration). `build` substitutes the
# variables. The tree under ${ROOT} has the installed layout.
name: corten
arch: ${ARCH}
version: ${VERSION}
section: admin
maintainer: Corten maintainers
license: Apache-2.0
description: |-
  Telemetry gateway for metrics, logs, traces and profiles
  Corten receives OTLP, Prometheus remote write, Loki pushes and profiles,
  scrapes targets and tails files. It fsyncs data to a write-ahead log before
  acknowledging it, and then forwards it to your backends. It uses the
  configuration language of Grafana Alloy.

contents:
  - {src: "${ROOT}/usr", dst: /usr, type: tree, expand: true}
  # These files can contain passwords.
  - {dst: /etc/corten, type: dir, file_info: {mode: 0750, group: corten}}
  - src: examples/default.alloy
    dst: /etc/corten/config.alloy
    type: config|noreplace
    file_info: {mode: 0640, group: corten}
  - src: gateway/package/corten.default
    dst: /etc/default/corten
    type: config|noreplace
    file_info: {mode: 0640}
  # An RPM upgrade would reset the owner, and lock a service with another `User=` out of its WAL. See postinstall.
  - {dst: /var/lib/corten, type: dir, packager: deb, file_info: {mode: 0700, owner: corten, group: corten}}

scripts:
  preinstall: gateway/package/scripts/preinstall
  postinstall: gateway/package/scripts/postinstall
  preremove: gateway/package/scripts/preremove
  postremove: gateway/package/scripts/postremove

overrides:
  deb:
    depends: ["libc6 (>= ${GLIBC})", "${CXX_DEB}", libgcc-s1, ca-certificates, tzdata]
    # For `import.git` over SSH.
    suggests: [openssh-client]
  rpm:
    depends: ["libc.so.6(GLIBC_${GLIBC})(64bit)", "${CXX_RPM}", "libgcc_s.so.1()(64bit)", ca-certificates, tzdata, /usr/sbin/useradd]
    suggests: [openssh-clients]

deb:
  # Needed to create the user before the files that it owns are installed.
  predepends: [passwd]
rpm:
  group: System Environment/Daemons
  summary: Telemetry gateway for metrics, logs, traces and profiles
