# One stage per role. Built by `invoke build`, which passes:
#   BASE      the base image (Debian 13), see citadelle/deploy/images/debian.py
#   EDITION   when `invoke update` last took Debian's packages anew
#   UID_*     the account of each role, from citadelle/model/topology/roles.py
#   ETCD_MINIMUM, PGBACKREST_MINIMUM, PGBOUNCER_MINIMUM   the oldest ones to install
#   TESTING_MIRROR   a dated copy of Debian testing, if .env names one
#   PG_MAJOR  the major version of the cluster's data
#   PG_MAJORS   that one and the previous one, from citadelle/model/settings/majors.py
#   PG_DEBIAN_MAJOR   the one of them that Debian 13 has, if any
#   POSTGRESQL_MINIMUMS   the oldest version to install of each of the others
#   PG_EXTENSIONS   packages of more extensions, by the end of their names
# and a build context holding wheels/ (Patroni, built for this Python; hashes in
# wheels/requirements.txt). Written without BuildKit-only syntax: an old engine builds it too.
# The context also holds citadelle/shared, with its constants in shell/ and extension/shared.h
# (citadelle/deploy/images/shared_files.py).
# An image's tag is the digest of its stages and of the files that they copy, so it copies only what it
# runs. It then runs `register`.
ARG BASE
FROM ${BASE} AS base
COPY apt/refuse-passwords /usr/local/sbin/
RUN refuse-passwords
# No line uses EDITION, but a new value invalidates the build cache, so apt installs current
# packages.
ARG EDITION
# dpkg installs no documentation but the licences, and skips fsync since an unfinished layer is
# discarded. apt installs only the named packages, and fails if any package list is missing, such as
# that of the security updates. Its index takes seconds to build, so it is stored and removed with the
# lists. No layer keeps a private key: neither the one that ssl-cert generates, which all users of the
# image would share, nor those of aiosmtpd's tests.
RUN printf '%s\n' 'path-exclude=/usr/share/doc/*' 'path-exclude=/usr/share/man/*' \
      'path-exclude=/usr/share/locale/*' 'path-include=/usr/share/doc/*/copyright' \
      'path-exclude=/usr/lib/python3/dist-packages/aiosmtpd/tests/certs/*.key' force-unsafe-io \
      > /etc/dpkg/dpkg.cfg.d/citadelle \
 && printf '%s\n' 'APT::Install-Recommends "false";' 'APT::Install-Suggests "false";' \
      'Dir::Cache::pkgcache "/var/lib/apt/lists/pkgcache.bin";' 'Dir::Cache::srcpkgcache "";' \
      'Acquire::Languages "none";' 'APT::Update::Error-Mode "any";' \
      'DPkg::Post-Invoke { "rm -f /var/cache/apt/archives/*.deb /etc/ssl/private/*.key"; };' \
      > /etc/apt/apt.conf.d/citadelle \
 && printf '#!/bin/sh\nexit 101\n' > /usr/sbin/policy-rc.d && chmod 0755 /usr/sbin/policy-rc.d \
 && mkdir -p /etc/citadelle /var/lib/citadelle
ENV LANG=C.UTF-8 DEBIAN_FRONTEND=noninteractive
# The base image is pinned and may be old, so this applies Debian's later fixes.
RUN apt-get update && apt-get dist-upgrade -y && rm -rf /var/lib/apt/lists/*

# The pause container holds a pod's network namespace and loads its packet filter.
FROM base AS pod
RUN apt-get update && apt-get install -y iproute2 nftables python3 && rm -rf /var/lib/apt/lists/*
COPY register /usr/local/sbin/
COPY citadelle/__init__.py /usr/local/lib/citadelle/citadelle/
COPY citadelle/shared/__init__.py citadelle/shared/name_resolution.py /usr/local/lib/citadelle/citadelle/shared/
COPY shell/name_resolution.sh /usr/local/lib/citadelle/shell/
COPY pod /usr/local/lib/citadelle/pod
RUN register && find /usr/local/lib/citadelle/pod -type f -perm -100 -exec ln -st /usr/local/sbin {} +
ENTRYPOINT ["/usr/local/sbin/guard"]

# `invoke wan` runs this beside a machine to set its network rules, and to delay packets where the
# kernel has no netem. An ordinary cluster does not use it.
FROM pod AS wan
RUN apt-get update && apt-get install -y iptables python3-netfilterqueue \
 && rm -rf /var/lib/apt/lists/*
COPY wan /usr/local/lib/citadelle/wan
RUN register
ENTRYPOINT ["/usr/bin/python3", "/usr/local/lib/citadelle/wan/delay_line.py"]

# This sidecar of each PostgreSQL keeps and forwards its log, and those of its neighbours. An exporter
# reads one file at the top of the journal.
FROM pod AS log
ARG UID_LOG
RUN groupadd -g ${UID_LOG} postgres && useradd -r -u ${UID_LOG} -g postgres -d /nonexistent postgres \
 && install -d -m 0700 -o postgres -g postgres /var/log/citadelle \
 && install -d -m 0755 -o postgres -g postgres /var/lib/journal
COPY log/keep /usr/local/sbin/
COPY log /usr/local/lib/citadelle/log
COPY citadelle/shared/log_paths.py /usr/local/lib/citadelle/citadelle/shared/
COPY shell/log_paths.sh /usr/local/lib/citadelle/shell/
COPY backup/repository/clocks.py backup/repository/state_files.py /usr/local/lib/citadelle/backup/repository/
RUN register
ENTRYPOINT ["/usr/local/sbin/keep"]

# This copies the backups to a second repository, if .env names one.
FROM pod AS mirror
ARG UID_BACKUP
ARG UID_PG
# An empty volume takes the owner and the mode of these folders.
RUN apt-get update && apt-get install -y rclone curl && rm -rf /var/lib/apt/lists/* \
 && groupadd -g ${UID_PG} postgres && useradd -r -u ${UID_BACKUP} -g postgres -d /nonexistent pgbackrest \
 && install -d -m 0750 -o pgbackrest -g postgres /var/lib/pgbackrest/archive /var/lib/pgbackrest/backup /var/lib/copies
COPY log/keep /usr/local/sbin/
COPY backup/mirror.py /usr/local/lib/citadelle/backup/
COPY backup/repository /usr/local/lib/citadelle/backup/repository
COPY backup/archives /usr/local/lib/citadelle/backup/archives
COPY backup/copies /usr/local/lib/citadelle/backup/copies
COPY citadelle/shared/dumps.py citadelle/shared/repository_*.py citadelle/shared/wal.py \
     /usr/local/lib/citadelle/citadelle/shared/
RUN register
ENTRYPOINT ["/usr/local/sbin/keep"]

# This runs keepalived, if .env names a virtual address.
FROM pod AS vip
ARG UID_VIP
# After a restart, the tmpfs mounted on this folder takes its mode.
RUN apt-get update && apt-get install -y keepalived && rm -rf /var/lib/apt/lists/* \
 && groupadd -g ${UID_VIP} vip && useradd -r -u ${UID_VIP} -g vip -d /nonexistent vip \
 && install -d -m 0700 -o vip -g vip /run/keepalived
COPY vip/start /usr/local/sbin/
COPY vip /usr/local/lib/citadelle/vip
RUN register
ENTRYPOINT ["/usr/local/sbin/start"]

# The packages in forky.pref come from forky, because trixie's are too old. The minimum versions refuse
# a mirror that is too far behind or that replays an old state.
FROM base AS forky
ARG TESTING_MIRROR
COPY apt/forky.pref /etc/apt/preferences.d/
COPY apt/add-testing apt/install-from-testing /usr/local/sbin/
RUN add-testing "${TESTING_MIRROR}"

# With PG_PACKAGES=pgdg, the stages of PgBouncer and PostgreSQL start from this one instead, and use
# plain apt (citadelle/deploy/images/package_source.py, which also writes pgdg.list and
# pgdg.asc). No key is downloaded: unless .env names one, it is the one that Debian ships.
FROM base AS pgdg
COPY pgdg.asc /etc/apt/keyrings/
RUN apt-get update && apt-get install -y ca-certificates \
 && if [ ! -s /etc/apt/keyrings/pgdg.asc ]; then cd /tmp \
      && apt-get -o APT::Sandbox::User=root download postgresql-client-common \
      && dpkg-deb -x postgresql-client-common_*.deb common \
      && cp common/usr/share/postgresql-common/pgdg/apt.postgresql.org.asc /etc/apt/keyrings/pgdg.asc; \
    fi \
 && rm -rf /var/lib/apt/lists/* /tmp/*
COPY apt/pgdg.pref /etc/apt/preferences.d/
COPY pgdg.list /etc/apt/sources.list.d/

# trixie's etcd 3.5.16 lacks security fixes.
FROM forky AS etcd
ARG UID_ETCD
ARG ETCD_MINIMUM
RUN groupadd -g ${UID_ETCD} etcd && useradd -r -u ${UID_ETCD} -g etcd -d /var/lib/citadelle etcd \
 && apt-get update \
 && apt-get install -y curl \
 && install-from-testing "etcd-server (>= ${ETCD_MINIMUM})" "etcd-client (>= ${ETCD_MINIMUM})" \
 && rm -rf /var/lib/apt/lists/* /usr/bin/etcdutl \
 && install -d -m 0700 -o etcd -g etcd /var/lib/citadelle/etcd
COPY log/capture /usr/local/bin/
COPY shell/log_paths.sh /usr/local/lib/citadelle/shell/
RUN install -d -o etcd -g etcd /var/spool/citadelle
COPY etcd/start /usr/local/bin/
USER etcd
ENTRYPOINT ["/usr/local/bin/capture", "/usr/local/bin/start", "/etc/citadelle/etcd.yml"]

FROM base AS haproxy
ARG UID_HAPROXY
RUN groupadd -g ${UID_HAPROXY} haproxy \
 && useradd -r -u ${UID_HAPROXY} -g haproxy -d /var/lib/citadelle haproxy \
 && apt-get update && apt-get install -y haproxy socat curl tini && rm -rf /var/lib/apt/lists/*
COPY log/capture /usr/local/bin/
COPY shell/log_paths.sh /usr/local/lib/citadelle/shell/
# A gateway starts as root, without the capability to write in another account's folder.
RUN install -d -m 0775 -o haproxy -g root /var/spool/citadelle
# tini adopts the process that copies the log, for which HAProxy's master would wait before it exits.
ENTRYPOINT ["/usr/bin/tini", "--", "/usr/local/bin/capture", "--buffered", "/usr/sbin/haproxy", "-W", "-db", "-f", "/etc/citadelle/haproxy.cfg"]

# trixie's PgBouncer 1.24: a client whose COPY fails keeps its connection to PostgreSQL until it leaves.
FROM forky AS pgbouncer
ARG UID_PGBOUNCER
ARG PGBOUNCER_MINIMUM
RUN groupadd -g ${UID_PGBOUNCER} pgbouncer \
 && useradd -r -u ${UID_PGBOUNCER} -g pgbouncer -d /var/lib/citadelle pgbouncer \
 && apt-get update \
 && apt-get install -y postgresql-client-17 python3 python3-scramp \
 && install-from-testing "pgbouncer (>= ${PGBOUNCER_MINIMUM})" \
 && rm -rf /var/lib/apt/lists/* \
 # The mode of the tmpfs there after a restart: runc then takes that of what it covers.
 && install -d -m 0700 -o pgbouncer -g pgbouncer /run/pgbouncer
COPY --chown=pgbouncer pgbouncer/image.ini /etc/pgbouncer/image.ini
COPY pgbouncer/start log/capture /usr/local/bin/
COPY shell/log_paths.sh /usr/local/lib/citadelle/shell/
COPY citadelle/__init__.py /usr/local/lib/citadelle/citadelle/
COPY citadelle/shared/__init__.py citadelle/shared/pooler.py /usr/local/lib/citadelle/citadelle/shared/
COPY register /usr/local/sbin/
COPY pgbouncer /usr/local/lib/citadelle/pgbouncer
RUN register && install -d -o pgbouncer -g pgbouncer /var/spool/citadelle
USER pgbouncer
# SIGTERM would wait for every client to leave; SIGINT lets transactions end (PgBouncer, usage).
STOPSIGNAL SIGINT
ENTRYPOINT ["/usr/local/bin/start"]

# Builds wheels (run, not part of any image): pip and build tools of the image's own Python.
FROM base AS wheels
RUN apt-get update \
 && apt-get install -y python3 python3-pip python3-setuptools python3-wheel ca-certificates \
 && rm -rf /var/lib/apt/lists/*

# This installs the wheels offline, and checks the hash of each.
FROM wheels AS patroni
LABEL fr.citadelle.stage=patroni
COPY wheels /tmp/wheels
RUN python3 -m venv --without-pip /opt/patroni \
 && python3 -m pip --python /opt/patroni install --no-cache-dir --no-index --find-links /tmp/wheels \
      --require-hashes -r /tmp/wheels/requirements.txt

# This builds our PostgreSQL library. The development package is only unpacked for its headers, because
# installing it would add another compiler, ten times the size.
FROM forky AS extension
ARG PG_MAJORS
RUN apt-get update && apt-get install -y gcc libc6-dev libkrb5-dev libssl-dev && cd /tmp \
 && for major in ${PG_MAJORS}; do \
      apt-get -o APT::Sandbox::User=root -t 'forky*' download postgresql-server-dev-${major} \
      && dpkg-deb -x postgresql-server-dev-${major}_*.deb / || exit; \
    done \
 && rm -rf /var/lib/apt/lists/*
COPY extension/*.c extension/*.h /tmp/
COPY extension/preload/read_hook.c /tmp/preload/
RUN for major in ${PG_MAJORS}; do \
      place=/tmp/lib/${major}/lib && mkdir -p $place \
      && gcc -O2 -Wall -Werror -fno-strict-aliasing -fPIC -shared -I/usr/include/postgresql/${major}/server \
           -o $place/announce.so /tmp/*.c \
      && gcc -O2 -Wall -Werror -fPIC -shared -o $place/read_hook.so /tmp/preload/read_hook.c || exit; \
    done

# PostgreSQL's packages: installed while Patroni's wheels are built.
FROM forky AS postgresql
ARG UID_PG
# trixie's pgBackRest 2.55 may fill the disk when it archives asynchronously.
ARG PGBACKREST_MINIMUM
ARG PG_DEBIAN_MAJOR
# create_main_cluster is off because Patroni creates the data directory.
RUN groupadd -g ${UID_PG} postgres \
 && useradd -r -u ${UID_PG} -g postgres -d /var/lib/citadelle postgres \
 && mkdir -p /etc/postgresql-common \
 && echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.conf \
 && apt-get update && apt-get install -y postgresql-common libpq5 python3 curl zstd age \
 && for major in ${PG_DEBIAN_MAJOR}; do \
      apt-get install -y postgresql-$major postgresql-$major-pgaudit postgresql-$major-hypopg \
        postgresql-$major-pgvector || exit; \
    done \
 && install-from-testing "pgbackrest (>= ${PGBACKREST_MINIMUM})" \
 && rm -rf /var/lib/apt/lists/* /etc/pgbackrest.conf \
 && install -d -m 0700 -o postgres -g postgres /var/lib/citadelle/pgdata /var/log/citadelle
# These are the major versions that Debian 13 lacks.
ARG POSTGRESQL_MINIMUMS
RUN [ -z "${POSTGRESQL_MINIMUMS}" ] || { apt-get update \
      && for minimum in ${POSTGRESQL_MINIMUMS}; do \
           server=postgresql-${minimum%%.*} \
           && apt-get satisfy -y -t 'forky*' "$server (>= $minimum)" \
           && apt-get install -y -t 'forky*' $server-pgaudit $server-hypopg $server-pgvector || exit; \
         done \
      && rm -rf /var/lib/apt/lists/*; }
# These are the additional extensions of .env, for each major version in the image.
ARG PG_MAJORS
ARG PG_EXTENSIONS
RUN [ -z "${PG_EXTENSIONS}" ] || { apt-get update \
      && for name in ${PG_EXTENSIONS}; do for major in ${PG_MAJORS}; do \
           if [ $major = "${PG_DEBIAN_MAJOR}" ]; then apt-get install -y postgresql-$major-$name; \
           else apt-get install -y -t 'forky*' postgresql-$major-$name; fi || exit; \
         done; done \
      && rm -rf /var/lib/apt/lists/*; }
# Imported databases may use these libc locales (citadelle/model/parsing/locales.py). They are compiled
# after every step that may upgrade libc.
RUN for locale in $(printf '%s.UTF-8 ' fr_FR fr_BE fr_CA fr_CH fr_LU en_US en_GB) \
      fr_FR.ISO-8859-1 fr_FR.ISO-8859-15 fr_FR.CP1252 en_US.ISO-8859-1 en_US.ISO-8859-15 en_US.CP1252; do \
      localedef --inputfile=${locale%.*} --charmap=${locale#*.} $locale || exit; \
    done
# The backups' account reads PostgreSQL's data by its group, and cannot write them.
ARG UID_BACKUP
RUN useradd -r -u ${UID_BACKUP} -g postgres -d /var/lib/pgbackrest pgbackrest \
 && install -d -m 0750 -o pgbackrest -g postgres /var/lib/pgbackrest /var/lib/pgbackrest/archive /var/lib/pgbackrest/backup /var/lib/copies \
 && install -d -m 0750 -o postgres -g postgres /var/lib/pgbackrest/drill

FROM postgresql AS pg
ARG PG_MAJOR
COPY --from=patroni /opt/patroni /opt/patroni
COPY --from=extension /tmp/lib /usr/lib/postgresql
# Our wrapper replaces `postgres` for every caller, and then executes Debian's binary.
COPY postgres /usr/local/lib/citadelle/postgres
RUN for program in /usr/lib/postgresql/*/bin/postgres; do \
      dpkg-divert --local --rename --divert $program.distrib --add $program \
      && install -m 0755 /usr/local/lib/citadelle/postgres/launch.py $program || exit; \
    done
COPY failover /usr/local/lib/citadelle/failover
COPY failover/start log/capture /usr/local/bin/
COPY monitor /usr/local/lib/citadelle/monitor
COPY log/log_files.py /usr/local/lib/citadelle/log/
COPY backup/drill.py backup/jobs.py backup/keeper.py backup/new_stanza.py \
     backup/forks backup/keep-wal backup/pgbackrest-push backup/process-max \
     /usr/local/lib/citadelle/backup/
COPY backup/repository /usr/local/lib/citadelle/backup/repository
COPY backup/restore /usr/local/lib/citadelle/backup/restore
COPY backup/archives /usr/local/lib/citadelle/backup/archives
COPY overrides /usr/local/lib/citadelle/overrides
COPY citadelle /usr/local/lib/citadelle/citadelle
COPY shell /usr/local/lib/citadelle/shell
COPY register /usr/local/sbin/
# Patroni's own modules import ours, which fail here if what they replace has changed.
RUN register && cd /opt/patroni/lib/python3.*/site-packages \
 && sed -i '$a import overrides.etcd3' patroni/dcs/etcd3.py \
 && sed -i '$a from overrides import api, follow, logical, own_writes, promotion, rejoin, shutdown' patroni/api.py \
 && /opt/patroni/bin/python3 -m compileall -q patroni \
 && /opt/patroni/bin/python3 -Ic 'import patroni.api, patroni.dcs.etcd3' \
 && install -d -m 0700 -o postgres -g postgres /var/lib/citadelle/unarchived \
 && install -d -o postgres -g postgres /var/spool/citadelle
ENV PATH=/opt/patroni/bin:/usr/lib/postgresql/${PG_MAJOR}/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
USER postgres
ENTRYPOINT ["/usr/local/bin/start"]

# A restored copy runs this image when its rows are to be masked.
FROM pg AS mask
USER root
# A mask needs AES, and Faker's French lists. Faker is only unpacked, because installing it would add
# some thirty packages of image and font libraries.
COPY backup/mask/word_lists.py /tmp/
RUN apt-get update && apt-get install -y python3-cryptography && cd /tmp \
 && apt-get -o APT::Sandbox::User=root download python3-fake-factory python3-dateutil python3-typing-extensions \
 && for package in *.deb; do dpkg-deb -x $package unpacked || exit; done \
 && PYTHONPATH=unpacked/usr/lib/python3/dist-packages /usr/bin/python3 word_lists.py \
 && cp unpacked/usr/share/doc/python3-fake-factory/copyright /usr/local/share/faker/ \
 && rm -rf /var/lib/apt/lists/* /tmp/*
COPY backup/mask /usr/local/lib/citadelle/backup/mask
RUN register
USER postgres

# This holds Prometheus, its page and the exporters for PostgreSQL, PgBouncer and the machines.
FROM base AS watch
ARG UID_WATCH
RUN groupadd -g ${UID_WATCH} prometheus \
 && useradd -r -u ${UID_WATCH} -g prometheus -d /var/lib/citadelle prometheus \
 && apt-get update \
 && apt-get install -y prometheus prometheus-node-exporter prometheus-postgres-exporter \
      prometheus-pgbouncer-exporter prometheus-alertmanager libjs-dygraphs \
 && rm -rf /var/lib/apt/lists/* \
 # It stays empty: exporters mount other containers' volumes here, which may still be empty.
 && chown prometheus:prometheus /var/lib/citadelle
COPY watch/evaluate watch/measure watch/send /usr/local/bin/
COPY watch/queries.yml /usr/local/share/citadelle/
COPY watch/page /usr/local/share/citadelle/page
RUN ln -s /usr/share/javascript/dygraphs /usr/local/share/citadelle/page/dygraphs
USER prometheus
ENTRYPOINT ["/usr/local/bin/evaluate", "--config.file=/etc/citadelle/prometheus.yml", \
  "--web.config.file=/etc/citadelle/web.yml", "--web.user-assets=/usr/local/share/citadelle/page", \
  "--web.read-timeout=10s", \
  "--storage.tsdb.path=/var/lib/citadelle", "--storage.tsdb.retention.time=30d", \
  "--storage.tsdb.retention.size=4GB", "--log.level=warn"]

# Diagnostics and the operator's commands; never part of the running cluster.
FROM pg AS tools
ARG UID_TOOLS
USER root
COPY --from=etcd /usr/bin/etcdctl /usr/local/bin/etcdctl
COPY --from=etcd /opt/testing /opt/testing
COPY tools/citadelle-etcdctl /usr/local/bin/citadelle-etcdctl
RUN groupadd -g ${UID_TOOLS} tools && useradd -r -u ${UID_TOOLS} -g tools -d /tmp tools \
 && apt-get update && apt-get install -y jq openssl tcpdump socat iproute2 nmap rsyslog-openssl \
      python3-aiosmtpd pg-activity pgbadger \
 && rm -rf /var/lib/apt/lists/*
COPY tools /usr/local/lib/citadelle/tools
RUN register
USER tools
ENTRYPOINT []
CMD ["bash"]
