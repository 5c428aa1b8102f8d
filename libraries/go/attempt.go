package sekali

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
)

// attempt is the work of an event's transaction once its locks are taken: its receipt, its
// positions and its handlers. After a deadlock, another attempt starts from nothing.
type attempt struct {
	*run
	store *store
	funcs map[string]Func
	calls int // how many calls of tasks the handlers have scheduled

	// changes is nil until a handler has called [Event.ReportChanges].
	changes []string
}

// receipt is the stored form of an outcome. Every library reads it, so it gets no further field.
type receipt struct {
	Ran      []string        `json:"ran"`
	Late     []string        `json:"late"`
	Response json.RawMessage `json:"response"`
}

func parseReceipt(text string) (stored receipt, err error) {
	if err := json.Unmarshal([]byte(text), &stored); err != nil {
		return stored, fmt.Errorf("a row of sekali_receipts cannot be read: %w", err)
	}
	return stored, nil
}

func (r receipt) isMark() bool { return len(r.Ran)+len(r.Late) == 0 }

func (r receipt) names(handler string) bool {
	return contains(r.Ran, handler) || contains(r.Late, handler)
}

// with returns the receipt with those handlers of an outcome that it does not name yet.
func (r receipt) with(later Outcome) receipt {
	add := func(list, names []string) []string {
		list = append([]string{}, list...) // nil would be written as null
		for _, name := range names {
			if !r.names(name) {
				list = append(list, name)
			}
		}
		return list
	}
	return receipt{Ran: add(r.Ran, later.Ran), Late: add(r.Late, later.Late), Response: r.Response}
}

func (a *attempt) runAll(ctx context.Context) (Outcome, error) {
	key := a.head.Key
	isNew, err := a.store.openReceipt(ctx, key)
	if err != nil {
		return Outcome{}, err
	}
	a.hasReachedTables = true
	if !isNew {
		return a.repeat(ctx, key)
	}

	if err := a.followFirstReceipt(ctx); err != nil {
		return Outcome{}, err
	}
	wasForwarded, err := a.wasForwarded(ctx)
	if err != nil {
		return Outcome{}, err
	}
	outcome, err := a.runHandlers(ctx, wasForwarded)
	if err != nil {
		return Outcome{}, err
	}

	if err := a.closeReceipt(ctx, key, outcome); err != nil || !a.isForced() {
		return outcome, err
	}
	return outcome, a.addToReceipt(ctx, a.head.FirstKey, outcome)
}

// runMissed runs the plan's one handler if the receipt names only others, and adds its name.
func (a *attempt) runMissed(ctx context.Context) (Outcome, error) {
	key := a.head.Key
	stored, exists, err := a.store.lockReceipt(ctx, key)
	if err != nil || !exists {
		return Outcome{}, err
	}
	a.hasReachedTables = true
	if earlier, err := a.plan.repeat(key, stored); err != nil || len(earlier.Missed) == 0 {
		return earlier, err
	}

	// If the handler commits a part of its work, this receipt stays empty, and stops the next try.
	ownKey := digest(key, "only", a.head.Handler)
	isNew, err := a.store.openReceipt(ctx, ownKey)
	if err != nil {
		return Outcome{}, err
	}
	if !isNew {
		return a.repeat(ctx, ownKey)
	}

	outcome, err := a.runHandlers(ctx, false)
	if err != nil {
		return Outcome{}, err
	}
	if err := a.closeReceipt(ctx, ownKey, outcome); err != nil {
		return Outcome{}, err
	}
	return outcome, a.addToReceipt(ctx, key, outcome)
}

func (a *attempt) repeat(ctx context.Context, key string) (Outcome, error) {
	stored, _, err := a.store.readReceipt(ctx, key)
	if err != nil {
		return Outcome{}, err
	}
	return a.plan.repeat(key, stored)
}

func (a *attempt) isForced() bool { return a.head.FirstKey != "" && !a.head.LatestOnly }

// followFirstReceipt makes a resend for Latest follow the event's first run. A forced replay may
// itself be that run.
func (a *attempt) followFirstReceipt(ctx context.Context) error {
	if a.isForced() {
		return a.store.insertMark(ctx, a.head.FirstKey)
	}
	if !a.head.LatestOnly || a.head.Action != noAction {
		return nil
	}

	_, exists, err := a.store.readReceipt(ctx, a.head.FirstKey)
	if err == nil && !exists {
		return Wait("its order has changed, but its handlers have not run yet")
	}
	return err
}

// wasForwarded returns whether an earlier handler has stored the key. A mark tells the keys that
// the library adds.
func (a *attempt) wasForwarded(ctx context.Context) (bool, error) {
	table, key := a.config.OnceTable, a.head.OnceKey
	if table == "" || key == "" {
		return false, nil
	}
	isStored, err := a.store.hasOnceKey(ctx, table, key)
	if err != nil {
		return false, err
	}

	mark := digest("once", key)
	if isStored {
		_, isOwn, err := a.store.readReceipt(ctx, mark)
		return !isOwn, err
	}
	if err := a.store.insertOnceKey(ctx, table, key); err != nil {
		return false, err
	}
	return false, a.store.insertMark(ctx, mark)
}

func (a *attempt) runHandlers(ctx context.Context, wasForwarded bool) (Outcome, error) {
	outcome := Outcome{Duplicate: wasForwarded}
	isNewest, err := a.advancePositions(ctx)
	if err != nil || wasForwarded {
		return outcome, err
	}

	for _, h := range a.plan.inside {
		if h.kind == kindLatest && !isNewest[a.plan.positions[h.Name]] {
			outcome.Late = append(outcome.Late, h.Name)
			continue
		}
		if err := a.call(h.Name, func() error { return a.runHandler(ctx, h) }); err != nil {
			return Outcome{}, err
		}
		outcome.Ran = append(outcome.Ran, h.Name)
	}
	outcome.Changes = cutChanges(a.changes)
	return outcome, nil
}

// advancePositions returns for each position's id whether the event is the newest. It writes them
// in sorted order, so that two events cannot wait for each other.
func (a *attempt) advancePositions(ctx context.Context) (map[string]bool, error) {
	hasOwnKey := map[string]bool{}
	for _, h := range a.plan.inside {
		if h.kind == kindLatest {
			hasOwnKey[a.plan.positions[h.Name]] = h.By != nil
		}
	}

	isNewest := map[string]bool{}
	for _, id := range sortedKeys(hasOwnKey) {
		// A position remembers one entity. Times need not agree with versions, so with By each
		// entity gets a position too.
		ids := []string{id}
		if hasOwnKey[id] && a.event.Version != nil {
			ids = []string{digest(id, a.head.Order.Entity), id}
		}
		for _, one := range ids {
			var err error
			if isNewest[id], err = a.store.advance(ctx, one, a.head.Order); err != nil {
				return nil, err
			}
			if !isNewest[id] {
				break
			}
		}
	}
	return isNewest, nil
}

func (a *attempt) runHandler(ctx context.Context, h *registration) (err error) {
	event := a.event
	event.scope = &scope{attempt: a, handler: h.Name, isLatest: h.kind == kindLatest, counts: map[string]int{}}
	defer func() {
		if failure := event.scope.close(); err == nil {
			err = failure
		}
	}()
	return a.funcs[h.Name](context.WithValue(ctx, scopeKey{}, event.scope), a.store.tx, event)
}

// closeReceipt stores the outcome, which also proves that the transaction is still alive. If a
// handler has ignored a database error, PostgreSQL would turn the commit into a rollback.
func (a *attempt) closeReceipt(ctx context.Context, key string, outcome Outcome) error {
	const problem = "the transaction ended before the commit. " +
		"A handler may have ignored a database error, left rows open, or called Commit or Rollback"

	isStored, err := a.store.closeReceipt(ctx, key, receipt{Response: writeChanges(outcome.Changes)}.with(outcome))
	switch {
	case isStored:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		return fmt.Errorf("%s: %w", problem, err)
	case a.store.dialect == mysql:
		return errors.New(problem)
	}
	// Every retry would store those writes again.
	return Reject("a handler has rolled back, so its later writes may be stored. Check them, and use a savepoint")
}

// addToReceipt adds the handlers of a later run to the event's receipt, so that
// `events replay --handler` spares them.
func (a *attempt) addToReceipt(ctx context.Context, key string, later Outcome) error {
	stored, _, err := a.store.lockReceipt(ctx, key)
	if err != nil || stored == "" {
		return err
	}
	first, err := parseReceipt(stored)
	if err != nil || first.isMark() {
		return err
	}
	_, err = a.store.closeReceipt(ctx, key, first.with(later))
	return err
}
