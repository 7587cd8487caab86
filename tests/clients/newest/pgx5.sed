# Ports the programs of ../drivers from pgx 4 to pgx 5.
s|jackc/pgx/v4|jackc/pgx/v5|
s|jackc/pgconn|jackc/pgx/v5/pgconn|
s|conn\.BeginFunc(ctx,|pgx.BeginFunc(ctx, conn,|
s|pgxpool\.ConnectConfig|pgxpool.NewWithConfig|
