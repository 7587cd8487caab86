# dnf, rpmkeys and createrepo_c for `invoke airgap.rpms`, whatever the operator's distribution. Built
# by citadelle/airgap/rpms/dnf.py when that command is first used; never part of a cluster or a bundle.
ARG BASE
FROM ${BASE}
RUN apt-get update && apt-get install -y --no-install-recommends createrepo-c dnf gnupg rpm \
 && rm -rf /var/lib/apt/lists/* \
 && rpmdb --initdb
# EPEL 8 and AlmaLinux 8 have signed their own keys with SHA-1. Here a pinned fingerprint vouches for
# a key, not that signature; packages signed with SHA-1 stay refused.
RUN mkdir -p /etc/crypto-policies/back-ends \
 && printf '[hash_algorithms]\nsha1.second_preimage_resistance = "always"\n' \
      > /etc/crypto-policies/back-ends/rpm-sequoia.config
COPY fetch.py /usr/local/lib/citadelle/fetch.py
ENTRYPOINT ["/usr/bin/python3", "/usr/local/lib/citadelle/fetch.py"]
