package sekali

import (
	"encoding/json"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"
)

type vectors struct {
	Secret      string
	Destination string
	Requests    []struct {
		Name      string
		Now       int64
		Signature string
		Body      []byte
		Refused   string
		Event     struct {
			ID, Type, Entity, Version, Key string
			Seconds                        int64 `json:"time_seconds"`
			Body                           []byte
			Payload                        map[string]string
		}
	}
	Positions []struct{ Group, By, ID string }
	Refresh   struct {
		Now       int64
		Body      []byte
		Signature string
	}
}

func TestVectors(t *testing.T) {
	var all vectors
	text, err := os.ReadFile("../vectors.json")
	if err != nil || json.Unmarshal(text, &all) != nil || len(all.Requests) == 0 {
		t.Fatalf("could not read the vectors: %v", err)
	}
	config := &Config{Secret: "fake-newer-secret", OldSecret: all.Secret, Destination: all.Destination}

	if got := signRefresh(all.Secret, all.Refresh.Body, time.Unix(all.Refresh.Now, 0)); got != all.Refresh.Signature {
		t.Errorf("refresh: got the signature %s", got)
	}

	for i, vector := range all.Requests {
		h, body, err := verify(config, vector.Signature, vector.Body, time.Unix(vector.Now, 0))
		if vector.Refused != "" || err != nil {
			if err == nil || vector.Refused == "" || !strings.Contains(err.Error(), vector.Refused) {
				t.Errorf("%s: got the error %v, want %q", vector.Name, err, vector.Refused)
			}
			continue
		}

		got, want := newEvent(h, body), vector.Event
		isSame := got.ID == want.ID && got.Type == want.Type && got.Entity == want.Entity && got.Key == want.Key &&
			strconv.FormatInt(*got.Version, 10) == want.Version && got.Time.Unix() == want.Seconds &&
			string(got.Body) == string(want.Body) && (got.Payload == nil) == (want.Payload == nil)
		var fields map[string]json.RawMessage
		_ = json.Unmarshal(got.Payload, &fields)
		for name, value := range want.Payload {
			isSame = isSame && (string(fields[name]) == value || string(fields[name]) == strconv.Quote(value))
		}
		if !isSame {
			t.Errorf("%s: got %+v, want %+v", vector.Name, got, want)
		}

		for _, position := range all.Positions {
			if id := positionID(h, position.Group, position.By); i == 0 && id != position.ID {
				t.Errorf("%+v: got the id %s", position, id)
			}
		}
	}
}

func TestAnEmptyOldSecretSignsNothing(t *testing.T) {
	// The HMAC of "sekali-app-v1\n0\n{}" with an empty key.
	signature := "t=0,v1=77f062f554d3022cd08c4f9952e0a8ae97ad1b2d6a1009f411411d228ed8cc8d"
	if _, _, err := verify(&Config{Secret: "fake-secret"}, signature, []byte("{}"), time.Unix(0, 0)); err == nil ||
		!strings.HasPrefix(err.Error(), "the signature is wrong") {
		t.Errorf("got %v", err)
	}
}
