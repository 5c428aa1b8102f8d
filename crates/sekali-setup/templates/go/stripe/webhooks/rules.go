package webhooks

// What a customer's state at Stripe is worth. These functions read no database, so they are easy to test.

import "example.com/sekali"

type offer struct {
	price, plan string
	credits     int64 // for each unit that is bought or renewed
}

// prices has your prices, the best plan first. A changed number also changes past purchases,
// so give a new offer a new price, and keep the retired one here. The tests use these three.
var prices = []offer{
	{"price_Pro", "pro", 500},
	{"price_Basic", "basic", 0},
	{"price_Pack", "", 100},
}

// past_due: Stripe still retries the payment.
var isInForce = map[string]bool{"trialing": true, "active": true, "past_due": true}

// Disputes that hold no money. Those with "warning" are inquiries.
var isHarmless = map[string]bool{
	"won": true, "prevented": true, "warning_needs_response": true, "warning_under_review": true, "warning_closed": true,
}

// State has the fields that are read here, as Stripe's API sends them.
type State struct {
	Customer struct {
		ID      string
		Deleted bool
	}
	Subscriptions []struct {
		Status string
		Items  struct{ Data []item }
	}
	Sessions []session `json:"checkout_sessions"`
	Invoices []invoice
	Charges  []struct {
		ID, Status     string
		PaymentIntent  string `json:"payment_intent"`
		Amount         int64
		AmountRefunded int64 `json:"amount_refunded"`
	}
	Disputes []struct {
		Charge, Status string
		Amount         int64
	}
}

type item struct {
	Price    struct{ ID string }
	Quantity int64
}

type session struct {
	ID, Customer, Mode string
	Status             string
	Created            int64
	PaymentStatus      string                `json:"payment_status"`
	PaymentIntent      string                `json:"payment_intent"`
	LineItems          struct{ Data []item } `json:"line_items"`
}

type invoice struct {
	ID, Status string
	Created    int64
	Parent     struct {
		Subscription *struct{} `json:"subscription_details"`
	}
	Lines    struct{ Data []line }
	Payments struct{ Data []payment }
}

type line struct {
	Amount, Quantity int64
	Pricing          struct {
		Details struct{ Price string } `json:"price_details"`
	}
	Parent struct {
		SubscriptionItem struct{ Proration bool } `json:"subscription_item_details"`
		InvoiceItem      struct{ Proration bool } `json:"invoice_item_details"`
	}
}

type payment struct {
	Status  string
	Payment struct {
		Charge        string
		PaymentIntent string `json:"payment_intent"`
	}
}

// PlanOf returns the best plan in force.
func PlanOf(state State) (string, error) {
	isSubscribed := map[string]bool{}
	for _, subscription := range state.Subscriptions {
		if state.Customer.Deleted || !isInForce[subscription.Status] {
			continue
		}
		for _, item := range subscription.Items.Data {
			if _, err := offerOf(item.Price.ID); err != nil {
				return "", err
			}
			isSubscribed[item.Price.ID] = true
		}
	}
	for _, offer := range prices {
		if offer.plan != "" && isSubscribed[offer.price] {
			return offer.plan, nil
		}
	}
	return "free", nil
}

// Purchase is a paid Checkout Session or invoice.
type Purchase struct {
	ID      string
	Credits int64 // what it is worth now
	IsOld   bool  // created before the start time
}

// PurchasesOf returns what each paid purchase is worth now.
func PurchasesOf(state State, start int64) ([]Purchase, error) {
	var purchases []Purchase
	for _, sale := range salesOf(state) {
		var bought int64
		for price, quantity := range sale.quantities {
			offer, err := offerOf(price)
			if err != nil {
				return nil, err
			}
			bought += offer.credits * quantity
		}
		isOld := sale.created < start
		purchases = append(purchases, Purchase{sale.id, creditsKept(bought, sale.payments, state), isOld})
	}
	return purchases, nil
}

func offerOf(price string) (offer, error) {
	for _, offer := range prices {
		if offer.price == price {
			return offer, nil
		}
	}
	return offer{}, sekali.Reject("add " + price + " to prices")
}

type sale struct {
	id         string
	created    int64
	quantities map[string]int64 // of each price
	payments   map[string]bool  // the ids of its payment intents or charges
}

// salesOf returns each paid sale. One that a coupon makes free counts too.
//
// One sale can have both a Checkout Session and an invoice. So a session counts only for a one-time payment,
// and an invoice only for a subscription.
func salesOf(state State) (sales []sale) {
	for _, session := range state.Sessions {
		if !session.isPaidPurchase() {
			continue
		}
		sale := sale{session.ID, session.Created, map[string]int64{}, map[string]bool{session.PaymentIntent: true}}
		for _, item := range session.LineItems.Data {
			sale.quantities[item.Price.ID] += item.Quantity
		}
		sales = append(sales, sale)
	}

	for _, invoice := range state.Invoices {
		if invoice.Status != "paid" || invoice.Parent.Subscription == nil {
			continue
		}
		sale := sale{invoice.ID, invoice.Created, map[string]int64{}, map[string]bool{}}
		for _, line := range invoice.Lines.Data {
			// A trial's line has no amount, and a change of plan is prorated. Neither gives credits.
			isProration := line.Parent.SubscriptionItem.Proration || line.Parent.InvoiceItem.Proration
			if price := line.Pricing.Details.Price; line.Amount > 0 && price != "" && !isProration {
				sale.quantities[price] += line.Quantity
			}
		}
		for _, part := range invoice.Payments.Data {
			if part.Status == "paid" {
				sale.payments[part.Payment.PaymentIntent] = true
				sale.payments[part.Payment.Charge] = true
			}
		}
		sales = append(sales, sale)
	}
	return sales
}

func (s session) isPaidPurchase() bool {
	return s.Mode == "payment" && s.Status == "complete" && s.PaymentStatus != "unpaid"
}

// creditsKept takes off the share that is refunded or disputed. 100 credits with 1 of 3 dollars refunded are worth 66.
func creditsKept(bought int64, payments map[string]bool, state State) int64 {
	var paid, kept int64
	for _, charge := range state.Charges {
		isOwn := payments[charge.ID] || (charge.PaymentIntent != "" && payments[charge.PaymentIntent])
		if charge.Status != "succeeded" || !isOwn {
			continue
		}
		left := charge.Amount - charge.AmountRefunded
		for _, dispute := range state.Disputes {
			if dispute.Charge == charge.ID && !isHarmless[dispute.Status] {
				left -= dispute.Amount
			}
		}
		paid += charge.Amount
		if left > 0 {
			kept += left
		}
	}
	// Without a charge, the sale was free, or is so new that only the next state lists its charge.
	if paid == 0 {
		return bought
	}
	return bought * kept / paid
}
