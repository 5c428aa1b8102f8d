// Shop keeps the plan and the credits of each account.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"log"
	"net/http"
	"os"
	"time"

	_ "github.com/lib/pq"

	"example.com/sekali"
)

func main() {
	db, err := sql.Open("postgres", os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	db.SetMaxOpenConns(10)

	receiver, err := sekali.NewReceiver(db, sekali.Config{
		Secret: os.Getenv("SEKALI_APP_SECRET"),
		Handlers: []sekali.Handler{
			sekali.Latest{Name: "keep_plan", Source: "gateway", Types: []string{"account.*"}, Func: keepPlan},
			sekali.Each{Name: "add_credits", Source: "gateway", Types: []string{"credits.bought"}, Func: addCredits},
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	if err := receiver.Migrate(context.Background()); err != nil {
		log.Fatal(err)
	}
	http.Handle("/sekali", receiver)

	server := &http.Server{Addr: "127.0.0.1:8001", ReadHeaderTimeout: 10 * time.Second}
	log.Print("the shop is open")
	log.Fatal(server.ListenAndServe())
}

// keepPlan also creates the account, because account.updated may be the only event that it gets.
func keepPlan(ctx context.Context, tx *sql.Tx, event sekali.Event) error {
	var account struct{ Plan string }
	if err := json.Unmarshal(event.Payload, &account); err != nil {
		return err
	}
	const upsert = "insert into accounts (id, plan) values ($1, $2) on conflict (id) do update set plan = excluded.plan"
	_, err := tx.ExecContext(ctx, upsert, event.Entity, account.Plan)
	return err
}

func addCredits(ctx context.Context, tx *sql.Tx, event sekali.Event) error {
	var purchase struct {
		ID      string `json:"purchase"`
		Credits int
	}
	if err := json.Unmarshal(event.Payload, &purchase); err != nil {
		return err
	}

	// Two events can report one purchase, so it is recorded under its own id.
	result, err := tx.ExecContext(ctx, "insert into purchases (id) values ($1) on conflict do nothing", purchase.ID)
	if err != nil {
		return err
	}
	if rows, err := result.RowsAffected(); err != nil || rows == 0 {
		return err
	}

	result, err = tx.ExecContext(ctx, "update accounts set credits = credits + $1 where id = $2", purchase.Credits, event.Entity)
	if err != nil {
		return err
	}
	if rows, err := result.RowsAffected(); err != nil || rows == 1 {
		return err
	}

	if event.Waited < time.Hour {
		return sekali.Wait("the account is not there yet")
	}
	return sekali.Reject("the account has not come within an hour")
}
