package webhooks

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	_ "github.com/lib/pq" // or the driver that your application has

	"example.com/sekali"
)

type cases struct {
	Rules []struct {
		About, Expected string
		State           State
	}
	History []struct {
		About, Account string
		Changes        []string
		Receipts       int
		State          json.RawMessage
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func readCases(t *testing.T) (all cases) {
	text, err := os.ReadFile("testdata/billing-cases.json")
	check(t, err)
	check(t, json.Unmarshal(text, &all))
	return all
}

// open returns a transaction that is rolled back after the test, and a function that delivers an event in it.
func open(t *testing.T) (*sql.Tx, func(eventType string, payload []byte) (sekali.Outcome, error)) {
	db, err := sql.Open("postgres", os.Getenv("DATABASE_URL"))
	check(t, err)
	t.Cleanup(func() { db.Close() })
	receiver, err := New(db, "fake-secret")
	check(t, err)
	check(t, receiver.Migrate(context.Background()))

	tx, err := db.Begin()
	check(t, err)
	t.Cleanup(func() { tx.Rollback() })
	return tx, func(eventType string, payload []byte) (sekali.Outcome, error) {
		return receiver.Deliver(context.Background(), sekali.TestEvent{Source: "stripe", Type: eventType, Payload: payload, Tx: tx})
	}
}

func describe(state State) string {
	found, planError := PlanOf(state)
	purchases, err := PurchasesOf(state, 1000)
	if errors.As(planError, new(sekali.Reject)) || errors.As(err, new(sekali.Reject)) {
		return "rejected"
	}
	for _, purchase := range purchases {
		found += fmt.Sprintf(", %s %d", purchase.ID, purchase.Credits)
		if purchase.IsOld {
			found += " old"
		}
	}
	return found
}

func TestTheRules(t *testing.T) {
	for _, rule := range readCases(t).Rules {
		if found := describe(rule.State); found != rule.Expected {
			t.Errorf("%s: got %q, want %q", rule.About, found, rule.Expected)
		}
	}
}

func TestEachDifferenceIsBookedOnce(t *testing.T) {
	t.Setenv("BILLING_START", "1000")
	tx, deliver := open(t)
	_, err := tx.Exec("insert into customers (id, email) values ('cus_1', 'buyer@example.com')")
	check(t, err)

	for _, step := range readCases(t).History {
		outcome, err := deliver("sekali.customer", step.State)
		check(t, err)
		var plan, credits string
		check(t, tx.QueryRow("select plan, credits from customers where id = 'cus_1'").Scan(&plan, &credits))
		found := fmt.Sprintln(outcome.Changes, plan, credits, len(outcome.Tasks))
		if expected := fmt.Sprintln(step.Changes, step.Account, step.Receipts); found != expected {
			t.Errorf("%s: got %q, want %q", step.About, found, expected)
		}
	}
}

func TestNothingRunsWithoutAStartTimeInSeconds(t *testing.T) {
	_, deliver := open(t)
	for _, start := range []string{"", "2027-01-01", "1798761600000"} {
		t.Setenv("BILLING_START", start)
		_, err := deliver("sekali.customer", readCases(t).History[0].State)
		if err == nil || !strings.Contains(err.Error(), "BILLING_START") {
			t.Errorf("got %v for the start time %q", err, start)
		}
	}
}

func TestAPurchaseWithoutACustomerIsRejected(t *testing.T) {
	_, deliver := open(t)
	payload := `{"data": {"object": {"mode": "payment", "status": "complete", "payment_status": "paid", "customer": null}}}`
	if _, err := deliver("checkout.session.completed", []byte(payload)); !errors.As(err, new(sekali.Reject)) {
		t.Errorf("got %v, want a rejection", err)
	}
}
