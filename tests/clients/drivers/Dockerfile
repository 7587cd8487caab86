# The drivers of tests/clients, from Debian's packages, and the programs that work with them. Built by
# tests/clients/conftest.py when first used; never part of a cluster or a bundle.
ARG BASE
FROM ${BASE} AS base
# Java's package links its manual there.
RUN mkdir -p /usr/share/man/man1 \
 && apt-get update && apt-get dist-upgrade -y && rm -rf /var/lib/apt/lists/*

# Java and Go are compiled here, so that their compilers stay here.
FROM base AS compilers
RUN apt-get update && apt-get install -y --no-install-recommends default-jdk-headless \
      golang-go golang-github-jackc-pgx-v4-dev golang-github-lib-pq-dev \
      libhikaricp-java libpostgresql-jdbc-java \
 && rm -rf /var/lib/apt/lists/*
COPY *.java *.go /src/
RUN javac -Xlint:all,-path -Werror -cp /usr/share/java/postgresql.jar:/usr/share/java/HikariCP.jar \
      -d /out /src/*.java \
 && export GO111MODULE=off GOPATH=/usr/share/gocode GOCACHE=/tmp/go CGO_ENABLED=0 \
 && go build -o /out/pgx /src/pgx.go && go build -o /out/pq /src/pq.go \
 && go build -o /out/statements /src/statements.go /src/dialer.go

FROM base
RUN apt-get update && apt-get install -y --no-install-recommends default-jre-headless \
      libhikaricp-java libpostgresql-jdbc-java node-pg nodejs php-cli php-pgsql python3-asyncpg \
      python3-django python3-psycopg python3-sqlalchemy \
 && rm -rf /var/lib/apt/lists/*
COPY --from=compilers /out /drivers
COPY *.py *.js *.php /drivers/
WORKDIR /drivers
