// Package webhooks has the handlers that Sekali calls.
package webhooks

import (
	"context"
	"database/sql"
	"log"

	"example.com/sekali"
)

// New returns the http.Handler for Sekali's requests.
func New(db *sql.DB, secret string) (*sekali.Receiver, error) {
	return sekali.NewReceiver(db, sekali.Config{Secret: secret, Handlers: handlers})
}

var handlers = []sekali.Handler{
	// Only the writes through tx happen once.

	// Runs once for every event, in a transaction. Add in SQL, since other code may write too.
	// Two events can report one payment, so first insert its id into a table with a unique key.
	// If a row that you need is not there yet, return sekali.Wait("why").
	sekali.Each{
		Name: "count", Source: "SOURCE", Types: []string{"*"},
		Func: func(ctx context.Context, tx *sql.Tx, event sekali.Event) error {
			log.Printf("each %q %q", event.ID, event.Type)
			return nil
		},
	},

	// Skipped if a newer event of the same entity was handled, so write the whole state from any one event.
	// If several entities write one row, keep a row for each, and derive the shared value under a Lock.
	sekali.Latest{
		Name: "keep_state", Source: "SOURCE", Types: []string{"a-type-of-your-choice.*"},
		Func: func(ctx context.Context, tx *sql.Tx, event sekali.Event) error {
			log.Printf("latest %q %q", event.ID, event.Entity)
			return nil
		},
	},

	// Runs after the commit, at least once. Send emails and queue jobs here.
	sekali.After{
		Name: "notify", Source: "SOURCE", Types: []string{"*"},
		Func: func(ctx context.Context, event sekali.Event) error {
			log.Printf("after %q %s", event.ID, event.Key)
			return nil
		},
	},

	// Further handlers go here.
}
