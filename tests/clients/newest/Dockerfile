# The newest drivers, over the image of ../drivers. Built by tests/clients/_newest.py, which puts those of
# PyPI and npm in runtimes/; never part of a cluster or a bundle.
ARG PINNED
FROM ${PINNED} AS testing
COPY add-testing /usr/local/sbin/
RUN sh /usr/local/sbin/add-testing

FROM testing AS compilers
RUN apt-get update && apt-get install -y --no-install-recommends -t 'forky*' \
      golang-go golang-github-jackc-pgx-v5-dev golang-github-lib-pq-dev
COPY *.go pgx5.sed /src/
RUN sed --in-place --file=/src/pgx5.sed /src/*.go \
 && export GO111MODULE=off GOPATH=/usr/share/gocode GOCACHE=/tmp/go CGO_ENABLED=0 \
 && go build -o /out/pgx /src/pgx.go && go build -o /out/pq /src/pq.go \
 && go build -o /out/statements /src/statements.go /src/dialer.go

FROM testing
RUN apt-get update && apt-get install -y --no-install-recommends -t 'forky*' \
      libpostgresql-jdbc-java libpq5 php-cli php-pgsql \
 && rm -rf /var/lib/apt/lists/*
COPY --from=compilers /out /drivers
# The programs run as nobody, whatever the umask of the machine that downloaded these.
COPY --chown=nobody:nogroup runtimes /opt/runtimes
ENV PATH=/opt/runtimes/bin:${PATH} NODE_PATH=/opt/runtimes/node_modules
