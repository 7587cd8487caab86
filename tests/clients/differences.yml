# What an application meets here and not at a plain PostgreSQL, one by one. `got` is what came out of
# this work (tests/clients/drivers), by driver; `told` is the sentence of the manual.

- entrance: "5000"
  work: crowd
  reason: one machine holds 150 connections of its own; the others are the poolers' and its neighbours'
  told: Une même machine peut tenir 150 connexions directes
  got: {psycopg: "100"}

- entrance: "6432"
  work: kept
  reason: the next transaction may have another connection, and nothing is left on this one
  told: ne dure que le temps d'une transaction
  refused: true
  got: {psycopg: "42P01"}

- entrance: "6432"
  work: notified
  reason: the same
  told: ne dure que le temps d'une transaction
  refused: true
  got: {psycopg: nothing, asyncpg: nothing, pgx: nothing, pgx5: nothing, node-pg: nothing, pdo: nothing}

- entrance: "6432"
  work: prepared
  reason: pgx 4 closes the oldest of more than 512 statements by SQL, which the pooler does not follow
  told: si l'application a plus de 512 requêtes différentes
  got: {pgx: "26000"}

- entrance: "6432"
  work: parameter
  reason: lib/pq parses the unnamed statement in one transaction, and binds it in the next
  told: lib/pq (Go) échoue à toute requête à paramètres hors d'une transaction
  got: {lib-pq: "26000"}

- entrance: "6432"
  work: pooled
  reason: RESET ALL would lose what the client gave at connection
  told: un `RESET` qui en perdrait un est refusé.
  refused: true
  got: {asyncpg: "False"}
