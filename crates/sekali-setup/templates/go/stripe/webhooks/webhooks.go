// Package webhooks has the handlers that Sekali calls. Only their writes through tx happen once.
//
// The statements are for PostgreSQL and SQLite. MySQL needs ? in place of $1, $2 and $3.
package webhooks

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"log"
	"time"

	"example.com/sekali"
)

const pack = 100 // the credits for a one-time payment. Refunds are left to you

// New returns the http.Handler for Sekali's requests.
func New(db *sql.DB, secret string) (*sekali.Receiver, error) {
	return sekali.NewReceiver(db, sekali.Config{Secret: secret, Handlers: handlers, Tasks: []sekali.AnyTask{sendReceipt}})
}

var handlers = []sekali.Handler{
	sekali.Latest{
		Name: "derive_plan", Source: "stripe", Types: []string{"customer.subscription.*"},
		Group: "subscription", Func: derivePlan,
	},
	sekali.Each{
		Name: "add_credits", Source: "stripe",
		Types: []string{"checkout.session.completed", "checkout.session.async_payment_succeeded"},
		When:  isPaidPack, Func: addCredits,
	},
	sekali.Latest{
		Name: "keep_email", Source: "stripe", Types: []string{"customer.created", "customer.updated"},
		Group: "customer", When: hasEmail, Func: keepEmail,
	},
}

// object has the fields that the handlers need of a subscription, a Checkout Session or a customer.
type object struct {
	ID            string
	Customer      string
	Email         string
	Mode          string
	PaymentStatus string `json:"payment_status"`
	AmountTotal   int64  `json:"amount_total"`
}

func objectOf(event sekali.Event) (object, error) {
	var payload struct{ Data struct{ Object object } }
	err := json.Unmarshal(event.Payload, &payload)
	return payload.Data.Object, err
}

// An old subscription may end after a new one began, so the plan is derived from all of them.
// Imports call this too, and would drop a task, so it schedules none.
func derivePlan(ctx context.Context, tx *sql.Tx, event sekali.Event) error {
	changed, err := objectOf(event)
	if err != nil {
		return err
	}
	id := changed.Customer
	subscriptions, err := readMirror(ctx, tx, id)
	if err != nil {
		return err
	}
	if len(subscriptions) == 0 {
		return sekali.Reject("the mirror lacks this subscription; does Sekali write to this database?")
	}
	plan, subscriptionID, err := PlanOf(subscriptions)
	if err != nil {
		return err
	}

	_, err = emailOf(ctx, tx, id)
	isUnlinked := errors.As(err, new(sekali.Wait))
	if isUnlinked && (subscriptionID == "" || event.Waited >= time.Hour) {
		return nil
	}
	if err != nil {
		return err
	}
	const update = "update customers set plan = $1, subscription_id = nullif($2, '') where id = $3"
	_, err = tx.ExecContext(ctx, update, plan, subscriptionID, id)
	return err
}

func readMirror(ctx context.Context, tx *sql.Tx, customer string) ([]Subscription, error) {
	rows, err := tx.QueryContext(ctx, "select data from stripe_subscriptions where customer = $1", customer)
	if err != nil {
		return nil, err
	}
	defer rows.Close()

	var subscriptions []Subscription
	for rows.Next() {
		var data []byte
		if err := rows.Scan(&data); err != nil {
			return nil, err
		}
		var subscription Subscription
		if err := json.Unmarshal(data, &subscription); err != nil {
			return nil, err
		}
		subscriptions = append(subscriptions, subscription)
	}
	return subscriptions, rows.Err()
}

// emailOf returns a sekali.Wait if the customer is missing.
func emailOf(ctx context.Context, tx *sql.Tx, customer string) (email string, err error) {
	err = tx.QueryRowContext(ctx, "select email from customers where id = $1", customer).Scan(&email)
	if errors.Is(err, sql.ErrNoRows) {
		return "", sekali.Wait(customer + " is not linked to a user yet")
	}
	return email, err
}

func isPaidPack(_ context.Context, event sekali.Event) (bool, error) {
	checkout, err := objectOf(event)
	return checkout.Mode == "payment" && checkout.PaymentStatus == "paid" && checkout.AmountTotal > 0, err
}

// Two events can report one purchase, so it is recorded under the session's id.
func addCredits(ctx context.Context, tx *sql.Tx, event sekali.Event) error {
	checkout, err := objectOf(event)
	if err != nil {
		return err
	}
	if checkout.Customer == "" {
		return sekali.Reject("nobody gets this purchase; create Checkout Sessions with a customer")
	}
	email, err := emailOf(ctx, tx, checkout.Customer)
	if err != nil {
		return err
	}

	var isRecorded bool
	const exists = "select exists (select 1 from credit_packs where id = $1)"
	if err := tx.QueryRowContext(ctx, exists, checkout.ID).Scan(&isRecorded); err != nil || isRecorded {
		return err
	}
	const insert = "insert into credit_packs (id, customer_id, credits) values ($1, $2, $3)"
	if _, err := tx.ExecContext(ctx, insert, checkout.ID, checkout.Customer, pack); err != nil {
		return err
	}

	// Add in SQL: your other code may spend credits at the same time.
	const update = "update customers set credits = credits + $1 where id = $2"
	if _, err := tx.ExecContext(ctx, update, pack, checkout.Customer); err != nil {
		return err
	}
	return sendReceipt.Schedule(ctx, event, receipt{To: email, Credits: pack})
}

type receipt struct {
	To      string
	Credits int
}

var sendReceipt = sekali.Task[receipt]{
	Name: "send_receipt",
	Func: func(_ context.Context, event sekali.Event, r receipt) error {
		// Call your mailer, with event.Key as its idempotency key.
		log.Printf("to %q: You bought %d credits.", r.To, r.Credits)
		return nil
	},
}

func hasEmail(_ context.Context, event sekali.Event) (bool, error) {
	customer, err := objectOf(event)
	return customer.Email != "", err
}

// Customers can change their address in Stripe's portal.
func keepEmail(ctx context.Context, tx *sql.Tx, event sekali.Event) error {
	customer, err := objectOf(event)
	if err != nil {
		return err
	}
	_, err = tx.ExecContext(ctx, "update customers set email = $1 where id = $2", customer.Email, customer.ID)
	return err
}
