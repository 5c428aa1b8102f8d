// Package webhooks has the handlers that Sekali calls. Only their writes through tx happen once.
//
// The statements are for PostgreSQL and SQLite. MySQL needs ? in place of $1 and $2.
package webhooks

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"

	"example.com/sekali"
)

// New returns the http.Handler for Sekali's requests.
//
// On the page after Checkout, and when you link an account late, call its Refresh(ctx, "stripe", customerID, nil).
// If that fails, go on: the payment's webhook does the same work.
func New(db *sql.DB, secret string) (*sekali.Receiver, error) {
	config := sekali.Config{Secret: secret, URL: os.Getenv("SEKALI_URL"), Handlers: handlers, Tasks: []sekali.AnyTask{sendReceipt}}
	return sekali.NewReceiver(db, config)
}

var handlers = []sekali.Handler{
	sekali.Latest{Name: "update_account", Source: "stripe", Types: []string{"sekali.customer"}, Func: updateAccount},
	sekali.Each{
		Name: "reject_guest", Source: "stripe",
		Types: []string{"checkout.session.completed", "checkout.session.async_payment_succeeded"},
		When:  isGuestPurchase, Func: rejectGuest,
	},
}

func startTime() (int64, error) {
	text := os.Getenv("BILLING_START")
	start, err := strconv.ParseUint(text, 10, 64)
	if err != nil || len(text) > 10 {
		return 0, errors.New("set BILLING_START to the Unix time, in seconds, from which purchases give credits")
	}
	return int64(start), nil
}

type account struct{ id, email, plan string }

// updateAccount gets the customer's whole state after each change of plan or money, and reports what it has changed.
func updateAccount(ctx context.Context, tx *sql.Tx, event sekali.Event) error {
	start, err := startTime()
	if err != nil {
		return err
	}
	var state State
	if err := json.Unmarshal(event.Payload, &state); err != nil {
		return err
	}
	event.ReportChanges() // none so far

	customer := account{id: state.Customer.ID}
	err = tx.QueryRowContext(ctx, "select email, plan from customers where id = $1", customer.id).Scan(&customer.email, &customer.plan)
	if errors.Is(err, sql.ErrNoRows) {
		return nil // Refresh catches up when the account is linked
	}
	if err != nil {
		return err
	}

	plan, err := PlanOf(state)
	if err != nil {
		return err
	}
	if plan != customer.plan {
		if _, err := tx.ExecContext(ctx, "update customers set plan = $1 where id = $2", plan, customer.id); err != nil {
			return err
		}
		event.ReportChanges("plan: " + customer.plan + " -> " + plan)
	}

	purchases, err := PurchasesOf(state, start)
	if err != nil {
		return err
	}
	for _, purchase := range purchases {
		if err := book(ctx, tx, event, customer, purchase); err != nil {
			return err
		}
	}
	return nil
}

// book books the difference between what a purchase is worth now and its row.
func book(ctx context.Context, tx *sql.Tx, event sekali.Event, customer account, purchase Purchase) error {
	var booked int64
	err := tx.QueryRowContext(ctx, "select credits from credit_grants where id = $1", purchase.ID).Scan(&booked)
	isNew := errors.Is(err, sql.ErrNoRows)
	if isNew {
		// Your earlier code has granted an old purchase, so only its later changes move credits.
		if purchase.IsOld {
			booked = purchase.Credits
		}
		_, err = tx.ExecContext(ctx, "insert into credit_grants (id, credits) values ($1, $2)", purchase.ID, booked)
	}
	difference := purchase.Credits - booked
	if err != nil || difference == 0 {
		return err
	}

	if _, err := tx.ExecContext(ctx, "update credit_grants set credits = $1 where id = $2", purchase.Credits, purchase.ID); err != nil {
		return err
	}
	// Add in SQL, since your other code may spend credits now.
	if _, err := tx.ExecContext(ctx, "update customers set credits = credits + $1 where id = $2", difference, customer.id); err != nil {
		return err
	}
	event.ReportChanges(fmt.Sprintf("credits: %+d for %s", difference, purchase.ID))
	if isNew {
		return sendReceipt.Schedule(ctx, event, receipt{To: customer.email, Credits: difference})
	}
	return nil
}

type receipt struct {
	To      string
	Credits int64
}

var sendReceipt = sekali.Task[receipt]{
	Name: "send_receipt",
	Func: func(_ context.Context, event sekali.Event, r receipt) error {
		// Call your mailer, with event.Key as its idempotency key.
		log.Printf("to %q: You bought %d credits.", r.To, r.Credits)
		return nil
	},
}

func isGuestPurchase(_ context.Context, event sekali.Event) (bool, error) {
	var payload struct{ Data struct{ Object session } }
	err := json.Unmarshal(event.Payload, &payload)
	return payload.Data.Object.isPaidPurchase() && payload.Data.Object.Customer == "", err
}

// A purchase without a customer is in no state, so it becomes a dead letter.
func rejectGuest(context.Context, *sql.Tx, sekali.Event) error {
	return sekali.Reject("nobody gets this purchase; create Checkout Sessions with a customer")
}
