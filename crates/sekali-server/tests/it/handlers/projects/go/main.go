// A server with the route that the printed steps ask for.
package main

import (
	"context"
	"database/sql"
	"log"
	"net/http"
	"os"

	_ "github.com/lib/pq"

	"example.com/shop/webhooks"
)

func main() {
	db, err := sql.Open("postgres", os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	db.SetMaxOpenConns(10)

	receiver, err := webhooks.New(db, os.Getenv("SEKALI_APP_SECRET"))
	if err != nil {
		log.Fatal(err)
	}
	if err := receiver.Migrate(context.Background()); err != nil {
		log.Fatal(err)
	}
	http.Handle("/sekali", receiver)
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}
