// Statements by pgx. Orders: see statements.py. The example's dialer is compiled from dialer.go.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"regexp"

	"github.com/jackc/pgx/v4"
)

func main() {
	input := bufio.NewScanner(os.Stdin)
	input.Scan()
	config, err := pgx.ParseConfig(regexp.MustCompile(`postgresql://[^"]+`).FindString(os.Args[2]))
	if err != nil {
		panic(err)
	}
	config.Password = input.Text()
	config.DialFunc = dialer.DialContext
	ctx := context.Background()
	var conn *pgx.Conn
	for input.Scan() {
		err = nil
		if conn == nil || conn.IsClosed() {
			conn, err = pgx.ConnectConfig(ctx, config)
		}
		if err == nil {
			_, err = conn.Exec(ctx, input.Text())
		}
		if err == nil {
			fmt.Println("ok")
		} else {
			fmt.Printf("error %q\n", err.Error())
		}
	}
}
