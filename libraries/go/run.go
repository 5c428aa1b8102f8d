package sekali

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sort"
)

// maxPrepares is how often a request runs Prepare. Each run may call a provider, so further ones
// are left to Sekali's backoff.
const maxPrepares = 2

// errRehearsed ends the transaction of the action "rollback".
var errRehearsed = errors.New("the request asks for a rollback")

// overtaken ends the transaction, because another event has committed under a handler's lock since
// its Prepare began. It is that handler's name.
type overtaken string

func (o overtaken) Error() string {
	return fmt.Sprintf("other events with the same lock kept committing while prepare of %s ran", string(o))
}

// run takes one request through its steps: the plan, the transaction, and what follows the commit.
type run struct {
	*Receiver
	head  *head
	event Event
	plan  plan

	// testTx is the transaction of a test, within which the run uses savepoints.
	testTx *sql.Tx

	// outcome has what is committed so far, and pending the calls of tasks that have not run.
	outcome Outcome
	pending []Call

	// seenTokens has the token that each watched lock had before Prepare.
	seenTokens map[string]string

	// running is the handler or task that is to blame for an error. Without one, and until the
	// library's tables have worked, an error is not the event's fault.
	running          string
	hasReachedTables bool
}

func (r *Receiver) newRun(h *head, body []byte) *run {
	return &run{Receiver: r, head: h, event: newEvent(h, body)}
}

func (r *run) finish(ctx context.Context) error {
	r.makePlan(ctx)
	err := r.settle(ctx)
	r.outcome.Skipped = r.plan.skipped
	if err != nil {
		return err
	}
	return r.followUp(ctx)
}

// settle finds the outcome of the Each and Latest handlers: the stored one, or that of running
// them.
//
// Prepare runs before the locks are taken, so its result may be out of date by then. Say event 1
// fetches the plan "basic", and the answer is slow. Event 2 fetches "pro" and commits, which
// changes the lock's token. Event 1 finds the new token, rolls back, and fetches again.
//
// The other event may have been a twin of this one, so every round begins with the receipt.
func (r *run) settle(ctx context.Context) error {
	var last overtaken
	for prepares := 0; ; prepares++ {
		hasWork, err := r.hasWork(ctx)
		if err != nil || !hasWork {
			return err
		}
		if prepares == maxPrepares {
			return Wait(last.Error())
		}

		funcs, err := r.prepare(ctx)
		if err != nil {
			return err
		}
		if err := r.commit(ctx, funcs); !errors.As(err, &last) {
			return err
		}
	}
}

// hasWork looks for the receipt first, unless the transaction can find a duplicate at no further
// cost.
func (r *run) hasWork(ctx context.Context) (bool, error) {
	canRun := len(r.plan.inside) > 0 && r.head.Action != actionInspect
	isPlain := len(r.plan.errors) == 0
	for _, h := range r.plan.inside {
		isPlain = isPlain && h.Prepare == nil
	}
	if canRun && isPlain {
		return true, nil
	}

	var earlier Outcome
	err := r.transact(ctx, func(s *store) (err error) {
		earlier, err = r.lookAhead(ctx, s)
		return err
	})
	if err != nil {
		return false, err
	}

	isDue := !earlier.Duplicate
	if r.head.Action == actionOnly {
		isDue = len(earlier.Missed) > 0
	}
	if isDue {
		for _, h := range r.handlers {
			if err := r.plan.errors[h.Name]; err != nil {
				r.running = h.Name
				return false, err
			}
		}
	}
	if isDue && canRun {
		return true, nil
	}
	r.outcome, r.hasReachedTables = earlier, true
	return false, nil
}

// lookAhead reads the event's receipt, its pending calls and the tokens of the watched locks.
func (r *run) lookAhead(ctx context.Context, s *store) (Outcome, error) {
	stored, exists, err := s.readReceipt(ctx, r.head.Key)
	if err != nil {
		return Outcome{}, err
	}
	if r.pending, err = callsOfEvent(ctx, s, r.baseKey()); err != nil {
		return Outcome{}, err
	}

	r.seenTokens = map[string]string{}
	for id, watcher := range r.plan.locks {
		if watcher == "" {
			continue
		}
		if r.seenTokens[id], err = s.readLock(ctx, id); err != nil {
			return Outcome{}, err
		}
	}

	r.hasReachedTables = exists
	if !exists {
		return Outcome{}, nil
	}
	return r.plan.repeat(r.head.Key, stored)
}

// prepare returns the function of each handler, by its name.
func (r *run) prepare(ctx context.Context) (map[string]Func, error) {
	funcs := map[string]Func{}
	for _, h := range r.plan.inside {
		funcs[h.Name] = h.Func
		if h.Prepare == nil {
			continue
		}
		err := r.call(h.Name, func() (err error) {
			funcs[h.Name], err = h.Prepare(ctx, r.event)
			if err == nil && funcs[h.Name] == nil {
				return errors.New("its Prepare has returned neither a Func nor an error")
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return funcs, nil
}

func (r *run) commit(ctx context.Context, funcs map[string]Func) error {
	var outcome Outcome
	err := r.transact(ctx, func(s *store) (err error) {
		if err := r.takeLocks(ctx, s); err != nil {
			return err
		}
		a := &attempt{run: r, store: s, funcs: funcs}
		if r.head.Action == actionOnly {
			outcome, err = a.runMissed(ctx)
		} else {
			outcome, err = a.runAll(ctx)
		}
		if err != nil {
			return err
		}
		if r.head.Action == actionRollback {
			return errRehearsed
		}

		// A request with the action "latest" may have left calls of a fetched event.
		isFetched := r.event.Header.Get("sekali-origin") == "fetch"
		if a.calls > 0 || outcome.Duplicate || r.head.Action != noAction || isFetched {
			r.pending, err = callsOfEvent(ctx, s, r.baseKey())
		}
		return err
	})
	if err != nil && !errors.Is(err, errRehearsed) {
		return err
	}
	r.outcome = outcome
	return nil
}

// takeLocks takes them in sorted order, so that two events cannot wait for each other, and before
// a read takes its snapshot.
func (r *run) takeLocks(ctx context.Context, s *store) error {
	for _, id := range sortedKeys(r.plan.locks) {
		var err error
		isTaken := true
		switch {
		case id == r.plan.defaultLock && s.dialect == sqlite:
			// SQLite has one writer, and the receipt is written before any handler reads.
		case id == r.plan.defaultLock:
			err = s.takeLockKeepingToken(ctx, id)
		case r.plan.locks[id] == "":
			err = s.takeLock(ctx, id)
		default:
			isTaken, err = s.takeUnchangedLock(ctx, id, r.seenTokens[id])
		}
		if err != nil {
			return lockError{err}
		}
		if !isTaken {
			return overtaken(r.plan.locks[id])
		}
	}
	return nil
}

// baseKey returns the key under which the event's calls of tasks are stored.
func (r *run) baseKey() string {
	if r.head.LatestOnly {
		return r.head.FirstKey
	}
	return r.head.Key
}

func (r *run) transact(ctx context.Context, work func(*store) error) error {
	return r.database.transact(ctx, r.testTx, func(s *store) error {
		r.running = ""
		return work(s)
	})
}

// call runs code of the application, on behalf of the handler or task with this name.
func (r *run) call(name string, code func() error) error {
	r.running = name
	err := recovering(code)
	if err == nil {
		r.running = ""
	}
	return err
}

// Go 1.19 lacks the packages slices and maps.

func contains[T comparable](list []T, value T) bool {
	for _, item := range list {
		if item == value {
			return true
		}
	}
	return false
}

func sortedKeys[T any](values map[string]T) []string {
	keys := make([]string, 0, len(values))
	for key := range values {
		keys = append(keys, key)
	}
	sort.Strings(keys)
	return keys
}
