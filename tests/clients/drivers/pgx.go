// Ordinary work by pgx. Orders: see work.py.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgconn"
	"github.com/jackc/pgx/v4"
	"github.com/jackc/pgx/v4/pgxpool"
)

type work struct {
	name    string
	options map[string]string
	run     func(context.Context, *pgx.Conn) (any, error)
}

var schema = os.Args[1]

func one(ctx context.Context, conn *pgx.Conn, query string, values ...any) (any, error) {
	var found string
	err := conn.QueryRow(ctx, query, values...).Scan(&found)
	return found, err
}

// More statements than the driver keeps, twice over.
func prepared(ctx context.Context, conn *pgx.Conn) (any, error) {
	last := any(nil)
	for n := 0; n < 1200; n++ {
		found, err := one(ctx, conn, fmt.Sprintf("SELECT ($1::int + %d)::text", n%600), 1)
		if err != nil {
			return nil, err
		}
		last = found
	}
	return last, nil
}

func transaction(ctx context.Context, conn *pgx.Conn) (any, error) {
	table := schema + ".work"
	if _, err := conn.Exec(ctx, "CREATE TABLE "+table+" (n int)"); err != nil {
		return nil, err
	}
	err := conn.BeginFunc(ctx, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "INSERT INTO "+table+" VALUES (1)")
		return err
	})
	if err != nil {
		return nil, err
	}
	return one(ctx, conn, "SELECT count(*)::text FROM "+table)
}

func copied(ctx context.Context, conn *pgx.Conn) (any, error) {
	if _, err := conn.Exec(ctx, "CREATE TABLE "+schema+".copied (n int)"); err != nil {
		return nil, err
	}
	row := func(n int) ([]any, error) { return []any{n}, nil }
	return conn.CopyFrom(ctx, pgx.Identifier{schema, "copied"}, []string{"n"}, pgx.CopyFromSlice(10000, row))
}

func notified(ctx context.Context, conn *pgx.Conn) (any, error) {
	if _, err := conn.Exec(ctx, "LISTEN "+schema); err != nil {
		return nil, err
	}
	other, err := pgx.ConnectConfig(ctx, conn.Config())
	if err != nil {
		return nil, err
	}
	defer other.Close(ctx)
	if _, err := other.Exec(ctx, "NOTIFY "+schema+", 'heard'"); err != nil {
		return nil, err
	}
	patience, stop := context.WithTimeout(ctx, 2*time.Second)
	defer stop()
	said, err := conn.WaitForNotification(patience)
	if err != nil {
		return "nothing", nil
	}
	return said.Payload, nil
}

// A value is written and read after its column changed type; one error is allowed.
func migrated(ctx context.Context, conn *pgx.Conn) (any, error) {
	table := schema + ".doses"
	var dose any
	var err error
	for _, order := range []string{"CREATE TABLE %s AS SELECT 0 AS dose", "ALTER TABLE %s ALTER dose TYPE real"} {
		if _, err = conn.Exec(ctx, fmt.Sprintf(order, table)); err != nil {
			return nil, err
		}
		err = conn.QueryRow(ctx, "UPDATE "+table+" SET dose = $1 RETURNING dose", 5).Scan(&dose)
	}
	if err == nil {
		return dose, nil
	}
	if conn.IsClosed() {
		if conn, err = pgx.ConnectConfig(ctx, conn.Config()); err != nil {
			return nil, err
		}
		defer conn.Close(ctx)
	}
	err = conn.QueryRow(ctx, "UPDATE "+table+" SET dose = $1 RETURNING dose", 5).Scan(&dose)
	return dose, err
}

// Each of pgxpool's connections keeps what was given at connection, from one borrower to the next.
func pooled(ctx context.Context, conn *pgx.Conn) (any, error) {
	config, err := pgxpool.ParseConfig("pool_max_conns=2")
	if err != nil {
		return nil, err
	}
	config.ConnConfig = conn.Config()
	pool, err := pgxpool.ConnectConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	defer pool.Close()
	seen := make([]string, 6)
	failures := make(chan error, len(seen))
	for n := range seen {
		go func(found *string) { failures <- pool.QueryRow(ctx, "SHOW lock_timeout").Scan(found) }(&seen[n])
	}
	for range seen {
		err = errors.Join(err, <-failures)
	}
	return seen, err
}

func asked(query string) func(context.Context, *pgx.Conn) (any, error) {
	return func(ctx context.Context, conn *pgx.Conn) (any, error) { return one(ctx, conn, query) }
}

func do(one work, url, password string) (any, error) {
	config, err := pgx.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	config.Password = password
	for name, value := range one.options {
		config.RuntimeParams[name] = value
	}
	ctx := context.Background()
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx)
	return one.run(ctx, conn)
}

func main() {
	input, _ := io.ReadAll(os.Stdin)
	password, url, _ := strings.Cut(string(input), "\n")
	for _, one := range []work{
		{"connected", nil, asked("SELECT current_user::text")},
		{"prepared", nil, prepared},
		{"transaction", nil, transaction},
		{"copied", nil, copied},
		{"bounded", map[string]string{"statement_timeout": "300"}, asked("SELECT pg_sleep(3)::text")},
		{"notified", nil, notified},
		{"migrated", nil, migrated},
		{"pooled", map[string]string{"lock_timeout": "7s"}, pooled},
	} {
		got, err := do(one, strings.TrimSpace(url), password)
		var refused *pgconn.PgError
		if errors.As(err, &refused) {
			got = refused.Code
		} else if err != nil {
			got = err.Error()
		}
		line, _ := json.Marshal(map[string]string{"work": one.name, "got": fmt.Sprint(got)})
		fmt.Println(string(line))
	}
}
