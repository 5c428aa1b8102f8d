// Package sekali receives events from a Sekali destination with kind = "app", and runs their handlers.
// Copy this file as it is. It needs PostgreSQL or SQLite.
//
// An event's handlers share one transaction with its receipt. Any other work, such as an email or a
// statement on the *sql.DB, may be repeated.
package sekali

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"database/sql"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"regexp"
	"runtime/debug"
	"strconv"
	"strings"
	"time"
)

const (
	maxBodyBytes     = 64 << 20
	toleranceSeconds = 300
)

var signatureFormat = regexp.MustCompile(`^t=(\d{1,12}),v1=([0-9a-f]{64})$`)

// Wait is an error that rolls back. Sekali sends the event again soon, without using up an attempt.
type Wait string

func (w Wait) Error() string { return string(w) }

// Reject is an error that rolls back. Sekali makes the event a dead letter.
type Reject string

func (r Reject) Error() string { return string(r) }

// Event is a webhook that Sekali has verified.
type Event struct {
	Source  string          `json:"source"`
	Tenant  string          `json:"tenant"`
	ID      string          `json:"id"`
	Type    string          `json:"type"`
	Entity  string          `json:"entity"` // empty if the event has none
	Attempt int             `json:"attempt"`
	Payload json.RawMessage `json:"document"` // the event's body, or a form's fields as JSON
	Waited  time.Duration   `json:"-"`        // the time since a handler first returned Wait for this event, or 0
}

// Kind says for which events a handler runs.
type Kind string

const (
	// Each runs once for each event, in any order of events.
	Each Kind = "each"
	// Latest is skipped if it has seen a newer event of the same entity. It must write the entity's
	// whole state from any one event, and may run more than once for it.
	Latest Kind = "latest"
)

// Handler is a function for some event types of one source.
type Handler struct {
	Name   string   `json:"name"`
	Kind   Kind     `json:"kind"`
	Source string   `json:"source"` // the id of a source in sekali.toml
	Types  []string `json:"types"`  // * matches any text
	// Func must neither commit nor roll back. If it returns an error other than Wait or Reject,
	// Sekali retries the event.
	Func func(ctx context.Context, tx *sql.Tx, event Event) error `json:"-"`

	pattern *regexp.Regexp
}

// Receiver is the http.Handler for the destination's url.
type Receiver struct {
	db       *sql.DB
	secret   []byte
	handlers []Handler
}

// NewReceiver checks the handlers, which will run in the given order.
func NewReceiver(db *sql.DB, secret string, handlers ...Handler) (*Receiver, error) {
	if strings.TrimSpace(secret) == "" {
		return nil, errors.New("sekali: the secret is empty")
	}
	if strings.Contains(fmt.Sprintf("%T", db.Driver()), "mysql") {
		return nil, errors.New("sekali: the database must be PostgreSQL or SQLite, not MySQL")
	}

	receiver := &Receiver{db: db, secret: []byte(secret)}
	for _, handler := range handlers {
		hasKind := handler.Kind == Each || handler.Kind == Latest
		if !hasKind || handler.Name == "" || handler.Source == "" || len(handler.Types) == 0 || handler.Func == nil {
			return nil, fmt.Errorf("sekali: the handler %q needs Name, Kind, Source, Types and Func", handler.Name)
		}
		for _, other := range receiver.handlers {
			if other.Source == handler.Source && other.Name == handler.Name {
				return nil, fmt.Errorf("sekali: %s is registered twice; list all of its types once", handler.Name)
			}
			if other.Source == handler.Source && other.Kind == Latest && handler.Kind == Latest {
				return nil, fmt.Errorf("sekali: %s can have only one latest handler; give it all types", handler.Source)
			}
		}
		quoted := regexp.QuoteMeta(strings.Join(handler.Types, "\n"))
		handler.pattern = regexp.MustCompile("^(" + strings.NewReplacer(`\*`, ".*", "\n", "|").Replace(quoted) + ")$")
		receiver.handlers = append(receiver.handlers, handler)
	}
	return receiver, nil
}

// delivery is one verified request from Sekali. The exported fields are those of its first line, the head.
type delivery struct {
	Event
	Protocol      int    `json:"sekali"`
	Action        string `json:"action"`
	Destination   string `json:"destination"`
	Key           string `json:"key"`
	FirstKey      string `json:"first_key"`
	LatestOnly    bool   `json:"latest_only"`
	WantsResponse bool   `json:"wants_response"`
	WantsHandlers bool   `json:"wants_handlers"`
	WaitedMS      int64  `json:"waited_ms"`
	Order         struct{ Entity, Position, Time string }

	token            string // tells this request's receipt from that of a twin
	running          string // the name of the handler that is to blame for an error
	hasReachedTables bool
}

// outcome is stored in the receipt. It has the names of handlers.
type outcome struct {
	Ran  []string `json:"ran,omitempty"`
	Late []string `json:"late,omitempty"`
}

type answer struct {
	Protocol int    `json:"sekali"`
	Key      string `json:"key,omitempty"`
	Result   string `json:"result"`
	outcome
	Duplicate bool      `json:"duplicate,omitempty"`
	Handlers  []Handler `json:"handlers,omitempty"`
	Error     *problem  `json:"error,omitempty"`
}

type problem struct {
	Handler string `json:"handler,omitempty"`
	Message string `json:"message"`
}

func (r *Receiver) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, request.Body, maxBodyBytes))
	if err != nil {
		http.Error(w, err.Error(), http.StatusRequestEntityTooLarge)
		return
	}
	d, err := r.verify(request.Header.Get("Sekali-Signature"), body)
	if err != nil {
		respond(w, http.StatusUnauthorized, answer{Result: "refused", Error: &problem{Message: err.Error()}})
		return
	}

	reply, err := r.handle(request.Context(), d)
	if err != nil {
		reply = d.failure(err)
	}
	reply.Key = d.Key
	if d.WantsHandlers {
		reply.Handlers = r.handlers
	}
	respond(w, http.StatusOK, reply)
}

func respond(w http.ResponseWriter, status int, reply answer) {
	reply.Protocol = 1
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(reply) // if the answer is lost, Sekali asks again
}

// verify reads a request. It fails if Sekali has not just sent the request, or if that asks for something
// that is not implemented. `sekali status` tells the cause of a refusal from these words.
func (r *Receiver) verify(signature string, body []byte) (*delivery, error) {
	signed := signatureFormat.FindStringSubmatch(signature)
	if signed == nil {
		return nil, errors.New(`it has no Sekali-Signature; the destination needs kind = "app"`)
	}
	mac := hmac.New(sha256.New, r.secret)
	fmt.Fprintf(mac, "sekali-app-v1\n%s\n%s", signed[1], body)
	if !hmac.Equal([]byte(hex.EncodeToString(mac.Sum(nil))), []byte(signed[2])) {
		return nil, errors.New("the signature is wrong; Sekali and the application need the same secret")
	}
	seconds, _ := strconv.ParseInt(signed[1], 10, 64) // twelve digits always fit
	if ahead := time.Now().Unix() - seconds; ahead > toleranceSeconds {
		return nil, fmt.Errorf("the signature has expired; the application's clock is %d s ahead", ahead)
	} else if ahead < -toleranceSeconds {
		return nil, fmt.Errorf("the signature has expired; the application's clock is %d s behind", -ahead)
	}

	var d delivery
	head, eventBody, _ := bytes.Cut(body, []byte("\n"))
	if err := json.Unmarshal(head, &d); err != nil {
		return nil, fmt.Errorf("its first line cannot be read: %w", err)
	}
	d.Waited = time.Duration(d.WaitedMS) * time.Millisecond
	if d.Payload == nil {
		d.Payload = eventBody
	}

	// A refusal may pause the destination. The action "latest" concerns only one event, so handle rejects it instead.
	if d.Action != "" && d.Action != "latest" {
		return nil, fmt.Errorf("sekali.go does not implement the action %s", d.Action)
	}
	if d.Action == "" && d.Protocol != 1 {
		return nil, errors.New("sekali.go does not implement this version of the protocol")
	}
	if d.Destination == "forward" || d.WantsResponse {
		return nil, errors.New(`sekali.go takes no forwards; use kind = "app" instead`)
	}
	return &d, nil
}

// handle runs the event's handlers in a transaction, unless its receipt exists.
func (r *Receiver) handle(ctx context.Context, d *delivery) (answer, error) {
	var handlers []Handler
	for _, handler := range r.handlers {
		if handler.Source != d.Source || !handler.pattern.MatchString(d.Type) {
			continue
		}
		if d.Action != "" {
			return answer{}, Reject("sekali.go takes a fetched object only as a new event, with accept_fetched = true")
		}
		// A resend for latest has a new key. Without this condition, an each handler would pay twice.
		if handler.Kind == Latest || !d.LatestOnly {
			handlers = append(handlers, handler)
		}
	}
	// An event without a receipt can be replayed once it has a handler.
	if len(handlers) == 0 {
		return answer{Result: "done"}, nil
	}

	token := make([]byte, 16)
	if _, err := rand.Read(token); err != nil {
		return answer{}, err
	}
	d.token = hex.EncodeToString(token)
	tx, err := r.db.BeginTx(ctx, nil)
	if err != nil {
		return answer{}, err
	}
	defer tx.Rollback()

	isNew, err := insertReceipt(ctx, tx, d.Key, d.token, "")
	if err != nil {
		return answer{}, err
	}
	d.hasReachedTables = true
	if !isNew {
		stored, err := readOutcome(ctx, tx, d.Key)
		return answer{Result: "done", outcome: stored, Duplicate: true}, err
	}

	if err := d.followFirstReceipt(ctx, tx); err != nil {
		return answer{}, err
	}
	result, err := d.runHandlers(ctx, tx, handlers)
	if err != nil {
		return answer{}, err
	}
	if err := d.closeReceipt(ctx, tx, result); err != nil {
		return answer{}, err
	}
	return answer{Result: "done", outcome: result}, tx.Commit()
}

func (d *delivery) failure(err error) answer {
	reply := answer{Result: "failed", Error: &problem{Handler: d.running, Message: fmt.Sprintf("%.1000s", err)}}
	switch {
	case errors.As(err, new(Wait)):
		reply.Result = "wait"
	case errors.As(err, new(Reject)):
		reply.Result = "reject"
	default:
		log.Printf("sekali: could not handle the event %s of %s: %v", d.ID, d.Source, err)
		if !d.hasReachedTables {
			reply.Result = "unavailable"
		}
	}
	return reply
}

// followFirstReceipt makes a resend for latest follow the event's first run. A forced replay may itself be
// the first run.
func (d *delivery) followFirstReceipt(ctx context.Context, tx *sql.Tx) (err error) {
	if d.LatestOnly {
		_, err = readOutcome(ctx, tx, d.FirstKey)
	} else if d.FirstKey != "" {
		_, err = insertReceipt(ctx, tx, d.FirstKey, "", "{}")
	}
	if errors.Is(err, sql.ErrNoRows) {
		return Wait("its order has changed, but its handlers have not run yet")
	}
	return err
}

func (d *delivery) runHandlers(ctx context.Context, tx *sql.Tx, handlers []Handler) (result outcome, err error) {
	// net/http would drop the connection, and Sekali would take the whole application for down.
	defer func() {
		if cause := recover(); cause != nil {
			log.Printf("sekali: %s panicked: %v\n%s", d.running, cause, debug.Stack())
			err = fmt.Errorf("panic: %v", cause)
		}
	}()

	// The position is locked before any row of the application, so that it cannot be part of a deadlock.
	isNewest := false
	for _, handler := range handlers {
		if handler.Kind == Latest {
			if isNewest, err = d.advancePosition(ctx, tx); err != nil {
				return outcome{}, err
			}
		}
	}

	for _, handler := range handlers {
		if handler.Kind == Latest && !isNewest {
			result.Late = append(result.Late, handler.Name)
			continue
		}
		d.running = handler.Name
		if err := handler.Func(ctx, tx, d.Event); err != nil {
			return outcome{}, err
		}
		result.Ran = append(result.Ran, handler.Name)
	}
	d.running = ""
	return result, nil
}

// advancePosition locks the entity's position until the commit, and moves it to this event. It returns false
// if a newer event has the position.
func (d *delivery) advancePosition(ctx context.Context, tx *sql.Tx) (bool, error) {
	if d.Entity == "" {
		return false, errors.New("the event has no entity to be ordered by; set the source's map.entity_id")
	}
	digest := sha256.Sum256([]byte("default\n" + d.Destination + "\n" + d.Source + "\nentity\n" + d.Order.Entity))
	id := hex.EncodeToString(digest[:])

	const lock = `insert into sekali_positions (id, token, entity, entity_order, time_order) values ($1, $2, $3, '', '')
		on conflict (id) do update set token = excluded.token returning entity_order`
	var stored string
	if err := tx.QueryRowContext(ctx, lock, id, d.token, d.Order.Entity).Scan(&stored); err != nil {
		return false, err
	}
	// Go compares strings as bytes. The database's collation may not.
	if d.Order.Position < stored {
		return false, nil
	}
	const update = "update sekali_positions set entity_order = $1, time_order = $2 where id = $3"
	return write(ctx, tx, update, d.Order.Position, d.Order.Time, id)
}

// closeReceipt stores the outcome, which also proves that the transaction is still alive. If a handler has
// ignored a database error, PostgreSQL would turn the commit into a rollback.
func (d *delivery) closeReceipt(ctx context.Context, tx *sql.Tx, result outcome) error {
	text, err := json.Marshal(result)
	if err != nil {
		return err
	}
	const update = "update sekali_receipts set outcome = $1 where id = $2 and token = $3"
	hasReceipt, err := write(ctx, tx, update, string(text), d.Key, d.token)
	if err != nil {
		return fmt.Errorf("the transaction ended before the commit. A handler may have ignored a database error: %w", err)
	}
	if !hasReceipt {
		return Reject("a handler has rolled back, so its later writes may be stored. Check them, and use a savepoint")
	}
	return nil
}

// insertReceipt returns whether the key is new. A twin of this request waits here until the first one has
// committed or rolled back.
func insertReceipt(ctx context.Context, tx *sql.Tx, key, token, text string) (bool, error) {
	const insert = `insert into sekali_receipts (id, token, created_at, outcome) values ($1, $2, $3, $4)
		on conflict do nothing`
	return write(ctx, tx, insert, key, token, time.Now().Unix(), text)
}

// readOutcome returns sql.ErrNoRows if the receipt is missing.
func readOutcome(ctx context.Context, tx *sql.Tx, key string) (stored outcome, err error) {
	var text string
	if err := tx.QueryRowContext(ctx, "select outcome from sekali_receipts where id = $1", key).Scan(&text); err != nil {
		return outcome{}, err
	}
	if text == "" {
		return outcome{}, fmt.Errorf("an earlier attempt committed only a part of its work. "+
			"Undo that part, then delete the row %s from sekali_receipts", key)
	}
	err = json.Unmarshal([]byte(text), &stored)
	return stored, err
}

// write returns whether the statement changed a row.
func write(ctx context.Context, tx *sql.Tx, statement string, values ...any) (bool, error) {
	result, err := tx.ExecContext(ctx, statement, values...)
	if err != nil {
		return false, err
	}
	rows, err := result.RowsAffected()
	return rows == 1, err
}
