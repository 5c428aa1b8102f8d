package webhooks

import (
	"sort"

	"example.com/sekali"
)

// plans has your prices, the best plan first.
var plans = []struct{ price, name string }{{"price_Pro", "pro"}, {"price_Basic", "basic"}}

// past_due: Stripe still retries the payment.
var isInForce = map[string]bool{"trialing": true, "active": true, "past_due": true}

// Subscription has the fields of Stripe's object that decide the plan.
type Subscription struct {
	ID      string
	Status  string
	Created int64
	Items   struct{ Data []Item }
}

// Item is one price of a subscription.
type Item struct {
	Price struct{ ID string }
}

// PlanOf returns the best plan in force, and the newest subscription that pays for it. It reads no database, so it is
// easy to test.
func PlanOf(subscriptions []Subscription) (plan, subscriptionID string, err error) {
	var inForce []Subscription
	for _, subscription := range subscriptions {
		if !isInForce[subscription.Status] {
			continue
		}
		if subscription.rank() == len(plans) {
			return "", "", sekali.Reject("add a price of " + subscription.ID + " to plans")
		}
		inForce = append(inForce, subscription)
	}
	if len(inForce) == 0 {
		return "free", "", nil
	}

	sort.Slice(inForce, func(i, j int) bool { return inForce[i].beats(inForce[j]) })
	best := inForce[0]
	return plans[best.rank()].name, best.ID, nil
}

// rank returns the index of the subscription's best plan, or len(plans) if all of its prices are unknown.
func (s Subscription) rank() int {
	for rank, plan := range plans {
		for _, item := range s.Items.Data {
			if item.Price.ID == plan.price {
				return rank
			}
		}
	}
	return len(plans)
}

func (s Subscription) beats(other Subscription) bool {
	if s.rank() != other.rank() {
		return s.rank() < other.rank()
	}
	if s.Created != other.Created {
		return s.Created > other.Created
	}
	return s.ID > other.ID
}
