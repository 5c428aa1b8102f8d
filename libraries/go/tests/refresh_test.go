package tests

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"example.com/sekali"
)

const stateType = "sekali.customer"

func sign(prefix, seconds, body string) string {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte(prefix + "\n" + seconds + "\n" + body))
	return fmt.Sprintf("t=%s,v1=%x", seconds, mac.Sum(nil))
}

// signedState returns a request with a customer's state. fields replace those of its head.
func signedState(customer, fields, payload string) (signature, body string) {
	body = fmt.Sprintf(`{"sekali":1,"destination":"app","source":"shop","type":%q,"key":%[2]q,"entity":%[2]q,`+
		`"customer":%[2]q%s}`+"\n%s", stateType, customer, fields, payload)
	return sign("sekali-app-v1", fmt.Sprint(time.Now().Unix()), body), body
}

// standIn answers as Sekali does, and passes on each request. The customer's id chooses a fault.
func standIn(t *testing.T) (url string, asked chan string) {
	asked = make(chan string, 99)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		asked <- r.URL.Path + " " + string(body)
		var q struct{ Customer, Tenant string }
		_ = json.Unmarshal(body, &q)
		given := r.Header.Get("Sekali-Signature")
		if seconds, _, _ := strings.Cut(given[2:], ","); given != sign("sekali-refresh-v1", seconds, string(body)) {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}

		wrong := map[string]string{"other": `,"customer":"cus_1"`, "event": `,"type":"paid"`, "source": `,"source":"other"`}
		payload := "{}"
		if q.Customer == "large" {
			payload += strings.Repeat(" ", 5<<20-2)
		}
		signature, state := signedState(q.Customer, fmt.Sprintf(`,"tenant":%q%s`, q.Tenant, wrong[q.Customer]), payload)
		if q.Customer != "unsigned" {
			w.Header().Set("Sekali-Signature", signature)
		}
		switch q.Customer {
		case "down":
			http.Error(w, `{"message": "the provider failed"}`, http.StatusBadGateway)
		case "old":
			http.Error(w, `{"message": "There is no such source."}`, http.StatusNotFound)
		case "moved":
			http.Redirect(w, r, "/refresh/elsewhere", http.StatusTemporaryRedirect)
		case "altered":
			fmt.Fprintln(w, state)
		case "hangup":
			panic(http.ErrAbortHandler)
		case "slow":
			for ; r.Context().Err() == nil; time.Sleep(10 * time.Millisecond) {
				fmt.Fprint(w, "x")
				w.(http.Flusher).Flush()
			}
		default:
			fmt.Fprint(w, state)
		}
	}))
	t.Cleanup(server.Close)
	return server.URL + "/base/", asked
}

func deriving(work sekali.Func) []sekali.Handler {
	return []sekali.Handler{sekali.Latest{Name: "derive", Source: "shop", Types: []string{stateType}, Func: work}}
}

func reporting(changes ...string) []sekali.Handler {
	return deriving(func(_ context.Context, tx *sql.Tx, event sekali.Event) error {
		event.ReportChanges(changes...)
		_, err := tx.Exec("insert into entries values ('ran')")
		return err
	})
}

// sendState returns whether a state was a duplicate, and the body of the answer's response.
func (s shop) sendState(fields string) (bool, string) {
	s.Helper()
	signature, body := signedState("cus_1", fields, "{}")
	request, recorder := httptest.NewRequest("POST", "/", strings.NewReader(body)), httptest.NewRecorder()
	request.Header.Set("Sekali-Signature", signature)
	s.ServeHTTP(recorder, request)

	var answer struct {
		Result    string
		Duplicate bool
		Response  struct{ Body []byte }
	}
	s.check(json.Unmarshal(recorder.Body.Bytes(), &answer))
	s.equal(answer.Result, "done")
	return answer.Duplicate, string(answer.Response.Body)
}

func (s shop) refreshFails(source, customer string, timeout time.Duration, problem string) error {
	s.Helper()
	_, err := s.Refresh(ctx, source, customer, &sekali.RefreshOptions{Timeout: timeout})
	s.fails(err, problem)
	s.equal(errors.As(err, new(*sekali.RefreshError)), true)
	return err
}

func TestAStateRunsOnceAndItsCopyHasTheSameChanges(t *testing.T) {
	url, asked := standIn(t)
	s := open(t, sekali.Config{Handlers: reporting("pro")})
	config := sekali.Config{Secret: "fake-newer-secret", OldSecret: secret, URL: url, Destination: "app", Handlers: reporting("pro")}
	rotating, err := sekali.NewReceiver(s.db, config)
	s.check(err)

	changes, err := rotating.Refresh(ctx, "shop", "cus_1", &sekali.RefreshOptions{Tenant: "acct_1", Timeout: time.Minute})
	s.check(err)
	s.equal([]any{changes, len(asked)}, []any{[]string{"pro"}, 2})
	s.equal(<-asked, `/base/refresh/shop {"source":"shop","customer":"cus_1","timeout_ms":60000,"tenant":"acct_1","destination":"app"}`)
	isDuplicate, response := s.sendState("")
	s.equal([]any{isDuplicate, response, s.entries()}, []any{true, `["pro"]`, "ran"})
}

func TestAStateMayHaveMegabytes(t *testing.T) {
	url, _ := standIn(t)
	s := open(t, sekali.Config{URL: url, Handlers: deriving(func(_ context.Context, _ *sql.Tx, event sekali.Event) error {
		event.ReportChanges(fmt.Sprint(len(event.Payload)))
		return nil
	})})
	changes, err := s.Refresh(ctx, "shop", "large", nil)
	s.check(err)
	s.equal(changes, []string{fmt.Sprint(5 << 20)})
}

func TestAnyOtherAnswerRunsNothing(t *testing.T) {
	url, asked := standIn(t)
	s := open(t, sekali.Config{URL: url, Handlers: reporting()})
	problems := map[string]string{
		"down":     "could not refresh down of shop: Sekali answered 502: the provider failed",
		"old":      "upgrade Sekali",
		"moved":    "answered 307",
		"unsigned": "it is not signed",
		"altered":  "the signature is wrong",
		"other":    "not the state of this customer",
		"event":    "not the state of this customer",
		"source":   "not the state of this customer",
		"hangup":   "could not reach Sekali",
	}
	for customer, problem := range problems {
		_ = s.refreshFails("shop", customer, 0, problem)
	}
	s.equal(len(asked), len(problems))
	_ = s.refreshFails("shop", "slow", 300*time.Millisecond, "no answer came from Sekali within 0.3 s")
	s.equal(s.entries(), "")
}

func TestAFailedHandlerLeavesTheWorkToTheCopy(t *testing.T) {
	url, _ := standIn(t)
	var failure error
	s := open(t, sekali.Config{URL: url, Handlers: deriving(func(context.Context, *sql.Tx, sekali.Event) error { return failure })})
	for _, failure = range []error{sekali.Wait("later"), sekali.Reject("never"), io.EOF} {
		s.equal(errors.Is(s.refreshFails("shop", "cus_1", 0, "derive returned an error"), failure), true)
	}
	failure = nil
	isDuplicate, response := s.sendState("")
	s.equal([]any{isDuplicate, response}, []any{false, ""})
}

func TestAWrongCallOfRefreshAsksNothing(t *testing.T) {
	url, asked := standIn(t)
	var s shop
	s = open(t, sekali.Config{URL: url, Handlers: deriving(func(ctx context.Context, _ *sql.Tx, _ sekali.Event) error {
		_, err := s.Refresh(ctx, "shop", "cus_1", nil)
		return err
	})})
	_ = open(t, sekali.Config{Handlers: reporting()}).refreshFails("shop", "cus_1", 0, "URL is not set")
	_ = open(t, sekali.Config{URL: "sekali:8686", Handlers: reporting()}).refreshFails("shop", "cus_1", 0, "must begin with http")
	_ = s.refreshFails("shop", "", 0, "provider's id")
	_ = s.refreshFails("shop", "cus_1", time.Hour, "at most 60 seconds")
	_ = s.refreshFails("shoq", "cus_1", 0, "no handler for sekali.customer")
	_, err := s.Deliver(ctx, sekali.TestEvent{Source: "shop", Type: stateType, Payload: `{"customer":{"id":"cus_1"}}`})
	s.fails(err, "in a handler")
	s.equal(len(asked), 0)
}

func TestAPreviewStoresNothingAndALongListIsCut(t *testing.T) {
	const preview = `,"sekali":2,"action":"rollback","wants_response":true`
	_, response := open(t, sekali.Config{Handlers: reporting()}).sendState(preview)
	s := open(t, sekali.Config{Handlers: reporting(strings.Fields(strings.Repeat(strings.Repeat("é", 999)+" ", 999))...)})
	s.equal(response, "[]")

	_, response = s.sendState(preview)
	s.equal(response, "["+strings.Repeat(`"`+strings.Repeat("é", 200)+`",`, 49)+`"and 950 more"]`)
	s.equal(s.entries(), "")
}

func TestDeliverTakesEachStateAsANewReadOfItsCustomer(t *testing.T) {
	report := func(_ context.Context, _ *sql.Tx, event sekali.Event) error {
		event.ReportChanges(event.Entity)
		return nil
	}
	other := sekali.Each{Name: "other", Source: "shop", Types: anyType, Func: report}
	s := open(t, sekali.Config{Handlers: append(deriving(report), other)})
	for i := 0; i < 2; i++ {
		outcome := s.deliver(sekali.TestEvent{Source: "shop", Type: stateType, Payload: `{"customer":{"id":"cus_7"}}`})
		s.equal([]any{outcome.Duplicate, outcome.Changes}, []any{false, []string{"cus_7"}})
	}
}
