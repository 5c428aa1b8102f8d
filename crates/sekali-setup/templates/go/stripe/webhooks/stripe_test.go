package webhooks

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"os"
	"testing"

	_ "github.com/lib/pq" // or the driver that your application has

	"example.com/sekali"
)

// shop runs one test in a transaction, which is rolled back.
type shop struct {
	*testing.T
	receiver *sekali.Receiver
	tx       *sql.Tx
}

func openShop(t *testing.T) shop {
	s := shop{T: t}
	db, err := sql.Open("postgres", os.Getenv("DATABASE_URL"))
	s.check(err)
	t.Cleanup(func() { db.Close() })
	s.receiver, err = New(db, "fake-secret")
	s.check(err)
	s.check(s.receiver.Migrate(context.Background()))

	s.tx, err = db.Begin()
	s.check(err)
	t.Cleanup(func() { s.tx.Rollback() })
	s.exec("insert into customers (id, email) values ('cus_1', 'buyer@example.com')")
	return s
}

func (s shop) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s shop) exec(statement string, values ...any) {
	s.Helper()
	_, err := s.tx.Exec(statement, values...)
	s.check(err)
}

func (s shop) expect(plan string, credits int) {
	s.Helper()
	var gotPlan string
	var gotCredits int
	s.check(s.tx.QueryRow("select plan, credits from customers where id = 'cus_1'").Scan(&gotPlan, &gotCredits))
	if gotPlan != plan || gotCredits != credits {
		s.Errorf("got %s with %d credits, want %s with %d", gotPlan, gotCredits, plan, credits)
	}
}

func (s shop) deliver(eventType, id string, object map[string]any) error {
	payload := map[string]any{"data": map[string]any{"object": object}}
	event := sekali.TestEvent{Source: "stripe", Type: eventType, Entity: id, Payload: payload, Tx: s.tx}
	_, err := s.receiver.Deliver(context.Background(), event)
	return err
}

// subscribe mirrors a subscription as Sekali would, and delivers its event.
func (s shop) subscribe(customer, id, price, status string) error {
	data, err := json.Marshal(subscription(id, price, status))
	s.check(err)
	s.exec("delete from stripe_subscriptions where id = $1", id)
	s.exec("insert into stripe_subscriptions (id, customer, data) values ($1, $2, $3)", id, customer, string(data))
	return s.deliver("customer.subscription.updated", id, map[string]any{"id": id, "customer": customer, "status": status})
}

func (s shop) checkOut(step, id, mode, status string, cents int) error {
	checkout := map[string]any{"id": id, "customer": "cus_1", "mode": mode, "payment_status": status, "amount_total": cents}
	return s.deliver("checkout.session."+step, id, checkout)
}

func TestTheEndOfAnOldSubscriptionLeavesThePlanOfTheNewOne(t *testing.T) {
	s := openShop(t)
	s.check(s.subscribe("cus_1", "sub_old", "price_Pro", "active"))
	s.check(s.subscribe("cus_1", "sub_new", "price_Basic", "active"))
	s.expect("pro", 0)
	s.check(s.subscribe("cus_1", "sub_old", "price_Pro", "canceled"))
	s.expect("basic", 0)

	if err := s.subscribe("cus_unknown", "sub_other", "price_Pro", "active"); !errors.As(err, new(sekali.Wait)) {
		t.Errorf("got %v for an unknown customer, want a Wait", err)
	}
}

func TestOnlyAPaidPackCountsAndOnlyOnce(t *testing.T) {
	s := openShop(t)
	s.check(s.checkOut("completed", "cs_1", "subscription", "paid", 500))
	s.check(s.checkOut("completed", "cs_2", "payment", "unpaid", 500))
	s.check(s.checkOut("completed", "cs_3", "payment", "no_payment_required", 500))
	s.check(s.checkOut("completed", "cs_4", "payment", "paid", 0))
	s.expect("free", 0)
	s.check(s.checkOut("async_payment_succeeded", "cs_2", "payment", "paid", 500))
	s.check(s.checkOut("completed", "cs_2", "payment", "paid", 500))
	s.expect("free", 100)
}
