package sekali

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const (
	protocol            = 1
	protocolWithActions = 2
	toleranceSeconds    = 300
)

// action is what a request asks for instead of the ordinary handling.
type action string

const (
	noAction       action = ""
	actionInspect  action = "inspect"
	actionOnly     action = "only"
	actionRollback action = "rollback"
	actionImport   action = "import"
	actionLatest   action = "latest"
)

var signatureFormat = regexp.MustCompile(`^t=(\d{1,12}),v1=([0-9a-f]{64})$`)

// head is the first line of a request. The event's body follows it.
type head struct {
	Protocol      int    `json:"sekali"`
	Action        action `json:"action"`
	Handler       string `json:"handler"`
	Destination   string `json:"destination"`
	Key           string `json:"key"`
	FirstKey      string `json:"first_key"`
	OnceKey       string `json:"once_key"`
	LatestOnly    bool   `json:"latest_only"`
	WantsResponse bool   `json:"wants_response"`
	WantsHandlers bool   `json:"wants_handlers"`
	Order         order  `json:"order"`

	Source     string            `json:"source"`
	Tenant     string            `json:"tenant"`
	ID         string            `json:"id"`
	Type       string            `json:"type"`
	EntityType string            `json:"entity_type"`
	Entity     string            `json:"entity"`
	Customer   string            `json:"customer"`
	Version    *int64            `json:"version"`
	Time       time.Time         `json:"time"`
	ReceivedAt time.Time         `json:"received_at"`
	Attempt    int               `json:"attempt"`
	WaitedMS   int64             `json:"waited_ms"`
	Headers    map[string]string `json:"headers"`
	Document   json.RawMessage   `json:"document"`
}

// order has an event's sort keys, which are compared byte by byte.
type order struct {
	Entity   string `json:"entity"`
	Position string `json:"position"`
	Time     string `json:"time"`
}

// digest returns the id that the protocol writes as H(a, b, …).
func digest(parts ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\n")))
	return hex.EncodeToString(sum[:])
}

// verify returns a request's head and the event's body. It fails unless Sekali has just sent the
// request to these handlers. `sekali status` tells the cause from the error's first words.
func verify(config *Config, signature string, body []byte, now time.Time) (*head, []byte, error) {
	signed := signatureFormat.FindStringSubmatch(signature)
	if signed == nil {
		return nil, nil, errors.New(`it has no Sekali-Signature; the destination needs kind = "app"`)
	}
	seconds, mac := signed[1], signed[2]
	if !isSigned(config.Secret, seconds, body, mac) && !isSigned(config.OldSecret, seconds, body, mac) {
		return nil, nil, errors.New("the signature is wrong; Sekali and the application need the same secret")
	}

	signedAt, _ := strconv.ParseInt(seconds, 10, 64) // twelve digits always fit
	if ahead := now.Unix() - signedAt; ahead > toleranceSeconds {
		return nil, nil, fmt.Errorf("the signature has expired; the application's clock is %d s ahead", ahead)
	} else if ahead < -toleranceSeconds {
		return nil, nil, fmt.Errorf("the signature has expired; the application's clock is %d s behind", -ahead)
	}

	var h head
	line, eventBody, _ := bytes.Cut(body, []byte("\n"))
	if err := json.Unmarshal(line, &h); err != nil {
		return nil, nil, fmt.Errorf("its first line cannot be read: %w", err)
	}
	if h.Protocol == protocol {
		h.Action = noAction
	}
	return &h, eventBody, h.check(config.Destination)
}

func isSigned(secret, seconds string, body []byte, mac string) bool {
	if strings.TrimSpace(secret) == "" {
		return false
	}
	return hmac.Equal([]byte(macOf(secret, "sekali-app-v1", seconds, body)), []byte(mac))
}

func macOf(secret, prefix, seconds string, body []byte) string {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte(prefix + "\n" + seconds + "\n"))
	mac.Write(body)
	return hex.EncodeToString(mac.Sum(nil))
}

func (h *head) check(destination string) error {
	actions := []action{actionInspect, actionOnly, actionRollback, actionImport, actionLatest}
	hasKnownAction := h.Protocol == protocolWithActions && contains(actions, h.Action)

	switch {
	case h.Protocol != protocol && !hasKnownAction:
		return errors.New("it has a newer form; upgrade the module sekali")
	case destination != "" && destination != h.Destination:
		return fmt.Errorf("it is for the destination %s, not for %s", h.Destination, destination)
	case h.WantsResponse && !h.isState():
		return errors.New(`the library for Go cannot answer a provider; use a destination with kind = "app"`)
	}
	return nil
}
