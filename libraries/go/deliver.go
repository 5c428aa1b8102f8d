package sekali

import (
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/json"
	"fmt"
	"time"
)

// TestEvent is an event for [Receiver.Deliver]. Only Source, Type and Payload are needed.
type TestEvent struct {
	Source string
	Type   string

	// Payload is the raw body if it is a string or a []byte. Any other value is written as JSON.
	Payload any

	// ID is by default the same for events with the same Type and Payload. Each
	// "sekali.customer" has a new one.
	ID string

	// Entity is by default "entity", so all events are about the same one. A "sekali.customer"
	// is about its customer.
	Entity string

	// Version and Time order the events. By default, each is newer than the one before.
	Version int64
	Time    time.Time

	Tenant string
	Waited time.Duration
	Header map[string]string

	// If Tx is set, the handlers run within it, so that the test can roll everything back.
	Tx *sql.Tx
}

// Deliver is for your tests. It runs handlers and tasks as for a real request, without a server,
// and returns their error. For a duplicate, the outcome's Ran and Late are empty.
func (r *Receiver) Deliver(ctx context.Context, event TestEvent) (Outcome, error) {
	isKnown := false
	for _, h := range r.handlers {
		isKnown = isKnown || h.Source == event.Source
	}
	if !isKnown {
		return Outcome{}, fmt.Errorf("sekali: no handler has the source %q", event.Source)
	}

	body, err := event.body()
	if err != nil {
		return Outcome{}, fmt.Errorf("sekali: the Payload is not JSON: %w", err)
	}
	if event.Type == stateType {
		if err := event.setDefaultsOfState(body); err != nil {
			return Outcome{}, fmt.Errorf("sekali: the Payload is not a state: %w", err)
		}
	}
	run := r.newRun(event.head(body, time.Now().UTC()), body)
	run.testTx = event.Tx
	err = run.finish(ctx)

	// A receipt from an earlier test must not look like a run.
	if run.outcome.Duplicate {
		run.outcome.Ran, run.outcome.Late = nil, nil
	}
	return run.outcome, err
}

func (e TestEvent) body() ([]byte, error) {
	switch payload := e.Payload.(type) {
	case string:
		return []byte(payload), nil
	case []byte:
		return payload, nil
	}
	return json.Marshal(e.Payload)
}

func (e *TestEvent) setDefaultsOfState(body []byte) error {
	var state struct{ Customer struct{ ID string } }
	if err := json.Unmarshal(body, &state); err != nil {
		return err
	}
	if e.Entity == "" {
		e.Entity = state.Customer.ID
	}
	if e.ID != "" {
		return nil
	}
	random := make([]byte, 12)
	_, err := rand.Read(random)
	e.ID = fmt.Sprintf("state_%x", random)
	return err
}

// head returns what Sekali would say about the event.
func (e TestEvent) head(body []byte, now time.Time) *head {
	if e.ID == "" {
		e.ID = digest(e.Type, string(body))[:24]
	}
	if e.Entity == "" {
		e.Entity = "entity"
	}
	if e.Time.IsZero() {
		e.Time = now
	}
	var version *int64
	if e.Version != 0 {
		version = &e.Version
	}

	entity := digest(e.Source, e.Tenant, e.Entity)
	at := e.Time.UTC().Format("2006-01-02T15:04:05.000000000")
	return &head{
		Destination: "test",
		Key:         digest(e.Source, e.Tenant, e.ID, "", "test"),
		OnceKey:     digest(e.Source, e.Tenant, e.ID),
		Order:       order{Entity: entity, Position: fmt.Sprintf("%019d%s", e.Version, at), Time: at + entity},
		Source:      e.Source,
		Tenant:      e.Tenant,
		ID:          e.ID,
		Type:        e.Type,
		Entity:      e.Entity,
		Version:     version,
		Time:        e.Time,
		ReceivedAt:  now,
		Attempt:     1,
		WaitedMS:    e.Waited.Milliseconds(),
		Headers:     e.Header,
	}
}
