package sekali

import (
	"context"
	"errors"
	"fmt"
)

// plan says before the transaction which handlers want an event, and which positions and locks
// they need.
type plan struct {
	inside  []*registration // the Each and Latest handlers
	after   []*registration
	skipped []string

	// positions has the id of each Latest handler's position, by the handler's name.
	positions map[string]string

	// locks has the id of each lock. If a handler with a Prepare needs it, the value is that
	// handler's name.
	locks map[string]string

	// defaultLock is the id of the lock of the event's customer or entity, if a handler has no Lock
	// and no other takes that one.
	defaultLock string

	// errors has those of When, By and Lock, by the handler's name. They count only if that handler
	// still has to run.
	errors map[string]error
}

func (r *run) makePlan(ctx context.Context) {
	p := &r.plan
	p.positions, p.locks, p.errors = map[string]string{}, map[string]string{}, map[string]error{}

	for _, h := range r.handlers {
		if !h.matches(r.event) || !r.head.allows(h) {
			continue
		}
		isWanted := true
		err := r.call(h.Name, func() (err error) {
			if h.When != nil {
				isWanted, err = h.When(ctx, r.event)
			}
			if err != nil || !isWanted || r.head.Action == actionInspect {
				return err
			}
			return r.addKeys(ctx, h)
		})
		if err != nil {
			p.errors[h.Name] = err
		}

		switch {
		case err == nil && !isWanted:
			p.skipped = append(p.skipped, h.Name)
		case h.kind == kindAfter:
			p.after = append(p.after, h)
		default:
			p.inside = append(p.inside, h)
		}
	}
	r.running = ""
	p.addDefaultLock(r.head)
}

func (p *plan) addDefaultLock(h *head) {
	key := h.Customer
	if key == "" {
		key = h.Entity
	}
	id := digest("lock", key)
	if _, isTaken := p.locks[id]; isTaken || key == "" {
		return
	}

	for _, handler := range p.inside {
		if handler.Lock == nil {
			p.defaultLock, p.locks[id] = id, ""
		}
	}
}

// allows returns whether the request may run a handler that matches its event.
func (h *head) allows(handler *registration) bool {
	// A resend for Latest has a new key, so an Each handler would pay twice.
	if h.LatestOnly && handler.kind != kindLatest {
		return false
	}
	return h.Action != actionOnly || (handler.Name == h.Handler && handler.kind != kindAfter)
}

// addKeys adds a handler's position and lock to the plan.
func (r *run) addKeys(ctx context.Context, h *registration) error {
	if h.kind == kindLatest {
		by, err := r.keyOfOrder(ctx, h)
		if err != nil {
			return err
		}
		r.plan.positions[h.Name] = positionID(r.head, h.Group, by)
	}
	if h.Lock == nil {
		return nil
	}

	key, err := h.Lock(ctx, r.event)
	if err != nil || key == "" {
		return err
	}
	id := digest("lock", key)
	watcher := r.plan.locks[id]
	if watcher == "" && h.Prepare != nil {
		watcher = h.Name
	}
	r.plan.locks[id] = watcher
	return nil
}

// keyOfOrder returns the key from By, or an empty one if the handler follows the event's entity.
func (r *run) keyOfOrder(ctx context.Context, h *registration) (string, error) {
	if h.By == nil {
		if r.event.Entity == "" {
			return "", errors.New("the event has no entity to be ordered by; set By, or the source's map.entity_id")
		}
		return "", nil
	}

	key, err := h.By(ctx, r.event)
	if err == nil && key == "" {
		return "", errors.New("its By has returned an empty key")
	}
	return key, err
}

// positionID returns the id of a position. A named group is shared by all sources and destinations.
// The default group is not.
func positionID(h *head, group, by string) string {
	owner := []string{group, "", ""}
	if group == "" || group == defaultGroup {
		owner = []string{defaultGroup, h.Destination, h.Source}
	}
	if by == "" {
		return digest(append(owner, "entity", h.Order.Entity)...)
	}
	return digest(append(owner, "by", by)...)
}

// repeat returns the outcome for an event that has a receipt.
func (p *plan) repeat(key, stored string) (Outcome, error) {
	if stored == "" {
		return Outcome{}, fmt.Errorf("an earlier attempt committed only a part of its work, by a commit or a schema "+
			"change in a handler. Undo that part, then delete the row %s from sekali_receipts", key)
	}
	earlier, err := parseReceipt(stored)
	if err != nil {
		return Outcome{}, err
	}

	outcome := Outcome{Ran: earlier.Ran, Late: earlier.Late, Duplicate: true, Changes: readChanges(earlier.Response)}
	for _, h := range p.inside {
		if !earlier.isMark() && !earlier.names(h.Name) {
			outcome.Missed = append(outcome.Missed, h.Name)
		}
	}
	return outcome, nil
}
