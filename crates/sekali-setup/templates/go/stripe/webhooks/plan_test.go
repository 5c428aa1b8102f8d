package webhooks

import (
	"errors"
	"testing"

	"example.com/sekali"
)

func subscription(id, price, status string) Subscription {
	s := Subscription{ID: id, Status: status, Created: 1}
	s.Items.Data = []Item{{Price: struct{ ID string }{price}}}
	return s
}

func TestTheBestSubscriptionInForceDecides(t *testing.T) {
	basic := subscription("sub_2", "price_Basic", "trialing")
	for _, test := range []struct {
		subscriptions []Subscription
		plan, id      string
	}{
		{[]Subscription{subscription("sub_1", "price_Pro", "active"), basic}, "pro", "sub_1"},
		{[]Subscription{subscription("sub_1", "price_Pro", "canceled"), basic}, "basic", "sub_2"},
		{[]Subscription{subscription("sub_1", "price_Basic", "unpaid")}, "free", ""},
		{[]Subscription{subscription("sub_1", "price_Unknown", "canceled")}, "free", ""},
	} {
		plan, id, err := PlanOf(test.subscriptions)
		if plan != test.plan || id != test.id || err != nil {
			t.Errorf("PlanOf(%v) = %q, %q, %v; want %q, %q", test.subscriptions, plan, id, err, test.plan, test.id)
		}
	}
}

func TestAnUnknownPriceIsRejectedWhileItIsInForce(t *testing.T) {
	_, _, err := PlanOf([]Subscription{subscription("sub_1", "price_Unknown", "active")})
	if !errors.As(err, new(sekali.Reject)) {
		t.Errorf("got %v, want a rejection", err)
	}
}
