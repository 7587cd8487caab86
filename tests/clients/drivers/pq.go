// Ordinary work by lib/pq, the driver of Gitea and dbmate. Orders: see work.py.
package main

import (
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"strings"

	"github.com/lib/pq"
)

// The driver parses in one exchange, and binds in the next.
func parameter(db *sql.DB) (found string, err error) {
	err = db.QueryRow("SELECT $1::int + 1", 1).Scan(&found)
	return
}

// A prepared statement is read again after its column changed type; one error is allowed.
func migrated(db *sql.DB) (found string, err error) {
	table := os.Args[1] + ".doses"
	if _, err = db.Exec("CREATE TABLE " + table + " AS SELECT 5 AS dose"); err != nil {
		return
	}
	statement, err := db.Prepare("TABLE " + table)
	if err != nil {
		return
	}
	if _, err = db.Exec("ALTER TABLE " + table + " ALTER dose TYPE real"); err != nil {
		return
	}
	if err = statement.QueryRow().Scan(&found); err != nil {
		if statement, err = db.Prepare("TABLE " + table); err == nil {
			err = statement.QueryRow().Scan(&found)
		}
	}
	return
}

func main() {
	input, _ := io.ReadAll(os.Stdin)
	password, text, _ := strings.Cut(strings.TrimSpace(string(input)), "\n")
	// It knows one host.
	first, rest, _ := strings.Cut(text, ",")
	address, err := url.Parse(first + rest[strings.Index(rest, "/"):])
	if err != nil {
		panic(err)
	}
	address.User = url.UserPassword(address.User.Username(), password)
	db, _ := sql.Open("postgres", address.String())
	for name, work := range map[string]func(*sql.DB) (string, error){"parameter": parameter, "migrated": migrated} {
		got, err := work(db)
		var refused *pq.Error
		if errors.As(err, &refused) {
			got = string(refused.Code)
		} else if err != nil {
			panic(err)
		}
		fmt.Printf("{\"work\": %q, \"got\": %q}\n", name, got)
	}
}
