package sekali

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

const (
	defaultRefreshTimeout = 10 * time.Second
	maxRefreshTimeout     = time.Minute

	// refreshRunTimeout limits the handlers of a refresh. database/sql does not show whether the
	// caller is in a transaction, and the handlers could wait for that one forever.
	refreshRunTimeout = 30 * time.Second

	noRoute = "Config.URL must be the public address of a Sekali that has `fetch_customers`, so check it, or upgrade Sekali"
)

var refreshClient = &http.Client{
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

// RefreshOptions are the optional arguments of [Receiver.Refresh].
type RefreshOptions struct {
	// Tenant is the customer's tenant, if the source has tenants.
	Tenant string

	// Timeout limits the wait for Sekali. It is 10 s by default, and at most a minute.
	Timeout time.Duration
}

// RefreshError says why [Receiver.Refresh] has not brought a customer up to date. Sekali does that
// later, after the customer's webhooks.
type RefreshError struct {
	Source   string
	Customer string
	Err      error
}

func (e *RefreshError) Error() string {
	return fmt.Sprintf("sekali: could not refresh %s of %s: %v", e.Customer, e.Source, e.Err)
}

func (e *RefreshError) Unwrap() error { return e.Err }

// question is the body of the request to Sekali.
type question struct {
	Source      string `json:"source"`
	Customer    string `json:"customer"`
	TimeoutMS   int64  `json:"timeout_ms"`
	Tenant      string `json:"tenant,omitempty"`
	Destination string `json:"destination,omitempty"`
}

type reply struct {
	status    int
	signature string
	body      []byte
}

// scopeKey finds the *scope in the context that a handler gets.
type scopeKey struct{}

// Refresh runs the handlers of "sekali.customer" now, with the customer's present state, and
// returns what they have passed to [Event.ReportChanges]. options may be nil. Every error is a
// [*RefreshError].
//
// Commit first. The handlers have their own transaction, which would wait for the caller's.
func (r *Receiver) Refresh(ctx context.Context, source, customer string, options *RefreshOptions) ([]string, error) {
	q := question{
		Source: source, Customer: customer, TimeoutMS: defaultRefreshTimeout.Milliseconds(), Destination: r.config.Destination,
	}
	if options != nil {
		q.Tenant = options.Tenant
		if options.Timeout != 0 {
			q.TimeoutMS = options.Timeout.Milliseconds()
		}
	}

	changes, err := r.refresh(ctx, q)
	if err != nil {
		return nil, &RefreshError{Source: source, Customer: customer, Err: err}
	}
	return changes, nil
}

func (r *Receiver) refresh(ctx context.Context, q question) ([]string, error) {
	if err := r.checkRefresh(ctx, q); err != nil {
		return nil, err
	}
	h, body, err := r.fetchState(ctx, q)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, refreshRunTimeout)
	defer cancel()
	run := r.newRun(h, body)
	if err := run.finish(ctx); err != nil {
		culprit := run.running
		if culprit == "" {
			culprit = "the transaction"
		}
		return nil, fmt.Errorf("%s returned an error: %w. Sekali sends the state again", culprit, err)
	}
	return run.outcome.Changes, nil
}

func (r *Receiver) checkRefresh(ctx context.Context, q question) error {
	hasHandler := false
	for _, h := range r.handlers {
		hasHandler = hasHandler || h.matches(Event{Source: q.Source, Type: stateType})
	}
	address, err := url.Parse(r.config.URL)
	caller, _ := ctx.Value(scopeKey{}).(*scope)

	switch {
	case r.config.URL == "":
		return errors.New("the URL is not set; set Config.URL to Sekali's address, such as SEKALI_URL")
	case err != nil || address.Host == "" || (address.Scheme != "http" && address.Scheme != "https"):
		return errors.New("the URL must begin with http:// or https://, and name a host")
	case q.Customer == "":
		return errors.New("the customer must be the provider's id")
	case q.TimeoutMS <= 0 || q.TimeoutMS > maxRefreshTimeout.Milliseconds():
		return errors.New("the timeout must be above 0 and at most 60 seconds")
	case !hasHandler:
		return errors.New("this source has no handler for " + stateType)
	case caller != nil && caller.isOpen():
		return errors.New("it was called in a handler, whose transaction it could wait for; call it in a task")
	}
	return nil
}

// fetchState returns the head and the body of the customer's state.
func (r *Receiver) fetchState(ctx context.Context, q question) (*head, []byte, error) {
	timeout := time.Duration(q.TimeoutMS) * time.Millisecond
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	// During a rotation, Sekali has only one of the secrets.
	answer, err := r.ask(limited, r.config.Secret, q)
	if err == nil && answer.status == http.StatusUnauthorized && strings.TrimSpace(r.config.OldSecret) != "" {
		answer, err = r.ask(limited, r.config.OldSecret, q)
	}
	switch {
	case err != nil && ctx.Err() != nil:
		return nil, nil, ctx.Err()
	case err != nil && limited.Err() != nil:
		return nil, nil, fmt.Errorf("no answer came from Sekali within %g s: %w", timeout.Seconds(), limited.Err())
	case err != nil:
		return nil, nil, fmt.Errorf("could not reach Sekali: %w", err)
	case answer.status != http.StatusOK:
		return nil, nil, errors.New(answer.problem())
	case answer.signature == "":
		return nil, nil, errors.New("the answer is refused, because it is not signed; " + noRoute)
	}

	h, body, err := verify(&r.config, answer.signature, answer.body, time.Now())
	if err != nil {
		return nil, nil, fmt.Errorf("the answer is refused, because %w", err)
	}
	isSameCustomer := h.Source == q.Source && h.Customer == q.Customer && (q.Tenant == "" || h.Tenant == q.Tenant)
	if !h.isState() || h.Action != noAction || !isSameCustomer {
		return nil, nil, errors.New("the answer is not the state of this customer")
	}
	return h, body, nil
}

func (r *Receiver) ask(ctx context.Context, secret string, q question) (reply, error) {
	body, _ := json.Marshal(q) // it has no type that can fail
	route := strings.TrimRight(r.config.URL, "/") + "/refresh/" + url.PathEscape(q.Source)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, route, bytes.NewReader(body))
	if err != nil {
		return reply{}, err
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Sekali-Signature", signRefresh(secret, body, time.Now()))

	answer, err := refreshClient.Do(request)
	if err != nil {
		return reply{}, err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(io.LimitReader(answer.Body, maxBodyBytes))
	return reply{status: answer.StatusCode, signature: answer.Header.Get("Sekali-Signature"), body: text}, err
}

func signRefresh(secret string, body []byte, now time.Time) string {
	seconds := strconv.FormatInt(now.Unix(), 10)
	return "t=" + seconds + ",v1=" + macOf(secret, "sekali-refresh-v1", seconds, body)
}

func (r reply) problem() string {
	var refusal struct{ Message string }
	hasMessage := json.Unmarshal(r.body, &refusal) == nil && refusal.Message != ""
	switch {
	case hasMessage && r.status == http.StatusNotFound:
		// A Sekali without this route says that it has no such source.
		return fmt.Sprintf("Sekali answered 404: %.1000s (if the source is not found: %s)", refusal.Message, noRoute)
	case hasMessage:
		return fmt.Sprintf("Sekali answered %d: %.1000s", r.status, refusal.Message)
	case r.status >= http.StatusInternalServerError:
		return fmt.Sprintf("the server answered %d; Sekali may be down", r.status)
	}
	return fmt.Sprintf("the server answered %d; %s", r.status, noRoute)
}
