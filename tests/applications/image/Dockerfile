# The applications of tests/applications, as their packages install them. Built by _image.py when
# first used, with wheels/ from requirements.lock; never part of a cluster or a bundle.
ARG BASE
FROM ${BASE}
RUN echo force-unsafe-io > /etc/dpkg/dpkg.cfg.d/tests \
 && apt-get update && apt-get install -y --no-install-recommends orthanc orthanc-postgresql \
      tryton-server python3-psycopg2 python3-django python3-psycopg libgdal36 python3-venv \
 && rm -rf /var/lib/apt/lists/*
# Debian has neither Synapse nor pgvector's module for Django.
COPY requirements.lock wheels /tmp/wheels/
RUN python3 -m venv --system-site-packages /opt/pypi \
 && /opt/pypi/bin/pip install --no-cache-dir --no-index --find-links /tmp/wheels \
      --require-hashes -r /tmp/wheels/requirements.lock
