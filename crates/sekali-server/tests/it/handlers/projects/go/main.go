// A server with the route that the printed steps ask for.
package main

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"net/http"
	"os"
	"time"

	_ "github.com/lib/pq"

	"example.com/sekali"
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
	http.HandleFunc("/checkout", func(w http.ResponseWriter, r *http.Request) {
		options := &sekali.RefreshOptions{Timeout: 2 * time.Second}
		if _, err := receiver.Refresh(r.Context(), "stripe", r.FormValue("customer"), options); err != nil {
			fmt.Fprint(w, err)
			return
		}
		fmt.Fprint(w, "refreshed")
	})
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}
