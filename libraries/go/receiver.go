package sekali

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"strings"
	"time"
)

const maxBodyBytes = 64 << 20

// Config describes a [Receiver]. Only Secret and Handlers are needed.
type Config struct {
	// Secret is that of the destination in sekali.toml.
	Secret string

	// OldSecret is accepted too, while the secret is being rotated.
	OldSecret string

	// URL is the address of Sekali's public listener, which only [Receiver.Refresh] needs.
	URL string

	// Handlers that match one event share its transaction, and run in this order.
	Handlers []Handler

	// Tasks are those that the handlers schedule.
	Tasks []AnyTask

	// OnError gets each error that fails an event, except for [Wait] and [Reject]. By default, it
	// is written with the package log.
	OnError func(ctx context.Context, event Event, err error)

	// If Destination is set, requests for any other destination are refused.
	Destination string

	// OnceTable names the table in whose column idempotency_key an earlier handler stored the keys
	// of a forward.
	OnceTable string
}

// Receiver is the http.Handler for the url of a destination with kind = "app".
type Receiver struct {
	config   Config
	database *database
	handlers []*registration
	tasks    map[string]AnyTask
}

// NewReceiver checks the handlers and tasks. It does not use the database yet, whose tables
// [Receiver.Migrate] creates.
func NewReceiver(db *sql.DB, config Config) (*Receiver, error) {
	if db == nil {
		return nil, errors.New("sekali: the database is nil")
	}
	if strings.TrimSpace(config.Secret) == "" {
		return nil, errors.New("sekali: the secret is empty; use that of Sekali's destination, such as SEKALI_APP_SECRET")
	}
	handlers, err := register(config.Handlers)
	if err != nil {
		return nil, fmt.Errorf("sekali: %w", err)
	}
	tasks, err := registerTasks(config.Tasks)
	if err != nil {
		return nil, fmt.Errorf("sekali: %w", err)
	}

	if config.OnError == nil {
		config.OnError = func(_ context.Context, event Event, err error) {
			log.Printf("sekali: could not handle the event %q of %s: %v", event.ID, event.Source, err)
		}
	}
	return &Receiver{config: config, database: &database{db: db}, handlers: handlers, tasks: tasks}, nil
}

// ServeHTTP handles a request from Sekali. The handlers get the request's context, so an event is
// rolled back when Sekali's timeout ends.
func (r *Receiver) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, request.Body, maxBodyBytes))
	if err != nil {
		http.Error(w, "the body cannot be read: "+err.Error(), http.StatusBadRequest)
		return
	}
	h, eventBody, err := verify(&r.config, request.Header.Get("Sekali-Signature"), body, time.Now())
	if err != nil {
		refuse(w, err)
		return
	}

	run := r.newRun(h, eventBody)
	err = run.finish(request.Context())
	reply := run.answer(err)
	if reply.Result == resultFailed || reply.Result == resultUnavailable {
		if run.running != "" {
			err = fmt.Errorf("%s: %w", run.running, err)
		}
		r.config.OnError(request.Context(), run.event, err)
	}
	reply.write(w, http.StatusOK)
}
