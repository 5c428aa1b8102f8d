package sekali

import (
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode/utf16"
	"unicode/utf8"
)

const (
	intoReceipts  = "into sekali_receipts (id, token, created_at, outcome) values (?, ?, ?, ?)"
	intoPositions = "into sekali_positions (id, token, entity, entity_order, time_order) values (?, ?, '', '', '')"
)

// store has all of the library's SQL, within one transaction.
//
// Every decision is made by a write, because a read on MySQL may see an old snapshot.
type store struct {
	tx      *sql.Tx
	dialect dialect

	// token tells the receipts of this transaction from those of a twin.
	token string
}

func newStore(tx *sql.Tx, dialect dialect) *store {
	return &store{tx: tx, dialect: dialect, token: newToken()}
}

func newToken() string {
	token := make([]byte, 16)
	if _, err := rand.Read(token); err != nil {
		panic(err) // as newer versions of Go do themselves
	}
	return hex.EncodeToString(token)
}

// openReceipt inserts a receipt, and returns whether its key is new.
// A twin waits here for the first transaction to end.
func (s *store) openReceipt(ctx context.Context, key string) (bool, error) {
	return s.insertIfNew(ctx, intoReceipts, key, s.token, time.Now().Unix(), "")
}

// insertMark records only that a key has been used.
func (s *store) insertMark(ctx context.Context, key string) error {
	_, err := s.insertIfNew(ctx, intoReceipts, key, "", time.Now().Unix(), "{}")
	return err
}

func (s *store) readReceipt(ctx context.Context, key string) (outcome string, exists bool, err error) {
	return s.read(ctx, "select outcome from sekali_receipts where id = ?", key)
}

// lockReceipt gives a finished receipt this transaction's token, and reads its current outcome.
func (s *store) lockReceipt(ctx context.Context, key string) (outcome string, exists bool, err error) {
	if _, err := s.write(ctx, "update sekali_receipts set token = ? where id = ? and outcome <> ''", s.token, key); err != nil {
		return "", false, err
	}
	return s.readReceipt(ctx, key)
}

// closeReceipt stores the outcome. It returns false if the receipt is gone, because its transaction
// was rolled back.
func (s *store) closeReceipt(ctx context.Context, key string, outcome receipt) (bool, error) {
	text, err := asciiJSON(outcome)
	if err != nil {
		return false, err
	}
	rows, err := s.write(ctx, "update sekali_receipts set outcome = ? where id = ? and token = ?", text, key, s.token)
	return rows == 1, err
}

// addCall leaves an existing row as it is, so that a resend does not repeat a finished call.
func (s *store) addCall(ctx context.Context, id string, call storedCall) error {
	text, err := asciiJSON(call)
	if err == nil {
		_, err = s.insertIfNew(ctx, intoReceipts, id, "pending", time.Now().Unix(), text)
	}
	return err
}

func (s *store) readCallsBetween(ctx context.Context, firstID, lastID string) ([]Call, error) {
	return s.readCalls(ctx, "and id between ? and ? order by id", firstID, lastID)
}

func (s *store) readAllCalls(ctx context.Context) ([]Call, error) {
	return s.readCalls(ctx, "order by created_at, id")
}

func (s *store) readCalls(ctx context.Context, rest string, values ...any) ([]Call, error) {
	query := "select id, created_at, outcome from sekali_receipts where token = 'pending' " + rest
	rows, err := s.tx.QueryContext(ctx, s.spell(query), values...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()

	var calls []Call
	for rows.Next() {
		var (
			id, text string
			seconds  int64
			stored   storedCall
		)
		if err := rows.Scan(&id, &seconds, &text); err != nil {
			return nil, err
		}
		if err := json.Unmarshal([]byte(text), &stored); err != nil {
			return nil, fmt.Errorf("the call %s cannot be read: %w", id, err)
		}
		calls = append(calls, Call{
			ID: id, Task: stored.Task, Source: stored.Source, EventID: stored.Event, Since: time.Unix(seconds, 0),
			arguments: stored.Arguments, number: stored.Number,
		})
	}
	return calls, rows.Err()
}

func (s *store) finishCall(ctx context.Context, id string) (bool, error) {
	rows, err := s.write(ctx, "update sekali_receipts set token = '', outcome = '{}' where id = ? and token = 'pending'", id)
	return rows == 1, err
}

// takeLock waits for the lock's holder. The write also fails a transaction whose snapshot is older
// than that commit.
func (s *store) takeLock(ctx context.Context, id string) error {
	token := newToken()
	_, err := s.write(ctx, s.insertOrUpdateLock()+" token = ?", id, token, token)
	return err
}

// takeLockKeepingToken takes a lock as takeLock does, but makes no Prepare run again. A new row
// gets an empty token.
func (s *store) takeLockKeepingToken(ctx context.Context, id string) error {
	_, err := s.write(ctx, s.insertOrUpdateLock()+" token = sekali_positions.token", id, "")
	return err
}

func (s *store) insertOrUpdateLock() string {
	if s.dialect == mysql {
		return "insert " + intoPositions + " on duplicate key update"
	}
	return "insert " + intoPositions + " on conflict (id) do update set"
}

// readLock returns the lock's last committed token. A missing row counts as an empty token.
func (s *store) readLock(ctx context.Context, id string) (string, error) {
	token, _, err := s.read(ctx, "select token from sekali_positions where id = ?", id)
	return token, err
}

// takeUnchangedLock takes the lock, unless another event has changed its token since readLock
// returned seen.
func (s *store) takeUnchangedLock(ctx context.Context, id, seen string) (bool, error) {
	if seen == "" {
		if err := s.takeLockKeepingToken(ctx, id); err != nil {
			return false, err
		}
	}
	rows, err := s.write(ctx, "update sekali_positions set token = ? where id = ? and token = ?", newToken(), id, seen)
	return rows == 1, err
}

// advance locks a position, and moves it to this event. It returns false if a newer event has it.
func (s *store) advance(ctx context.Context, id string, to order) (bool, error) {
	if err := s.takeLock(ctx, id); err != nil {
		return false, err
	}
	// The lock has written another token, so MySQL counts the row even if nothing else changes.
	update := "update sekali_positions set token = ?, entity = ?, entity_order = ?, time_order = ? " +
		"where id = ? and case when entity = '' then true when entity = ? then " + s.asBytes("entity_order") + " <= ? " +
		"else " + s.asBytes("time_order") + " < ? end"
	rows, err := s.write(ctx, update, s.token, to.Entity, to.Position, to.Time, id, to.Entity, to.Position, to.Time)
	return rows == 1, err
}

func (s *store) hasOnceKey(ctx context.Context, table, key string) (bool, error) {
	_, exists, err := s.read(ctx, "select idempotency_key from "+table+" where idempotency_key = ?", key)
	return exists, err
}

func (s *store) insertOnceKey(ctx context.Context, table, key string) error {
	_, err := s.write(ctx, "insert into "+table+" (idempotency_key) values (?)", key)
	return err
}

// pruneSome deletes some of the receipts from before a time, and returns how many.
func (s *store) pruneSome(ctx context.Context, before time.Time) (int64, error) {
	const old = "select id from sekali_receipts where created_at < ? and token <> 'pending' limit 1000"
	return s.write(ctx, "delete from sekali_receipts where id in (select id from ("+old+") as old_ones)", before.Unix())
}

// pruneSomeLocks deletes the next locks whose token is empty, and returns the last id, if there was
// one. Such a row means the same as none.
//
// It reads the ids first, because on MySQL a delete locks every row that it scans.
func (s *store) pruneSomeLocks(ctx context.Context, afterID string) (lastID string, err error) {
	const empty = "from sekali_positions where token = '' and entity = ''"
	rows, err := s.tx.QueryContext(ctx, s.spell("select id "+empty+" and id > ? order by id limit 500"), afterID)
	if err != nil {
		return "", err
	}
	defer rows.Close()

	var ids []any
	for rows.Next() {
		if err := rows.Scan(&lastID); err != nil {
			return "", err
		}
		ids = append(ids, lastID)
	}
	if err := rows.Err(); err != nil || len(ids) == 0 {
		return "", err
	}

	_, err = s.write(ctx, "delete "+empty+" and id in (?"+strings.Repeat(", ?", len(ids)-1)+")", ids...)
	return lastID, err
}

// asBytes keeps the database's collation from sorting "a" before "B".
func (s *store) asBytes(column string) string {
	switch s.dialect {
	case postgres:
		return column + ` collate "C"`
	case mysql:
		return "cast(" + column + " as binary)"
	}
	return column
}

func (s *store) insertIfNew(ctx context.Context, into string, values ...any) (bool, error) {
	insert := "insert " + into + " on conflict do nothing"
	if s.dialect == mysql {
		insert = "insert ignore " + into
	}
	rows, err := s.write(ctx, insert, values...)
	return rows == 1, err
}

// write returns the number of changed rows.
func (s *store) write(ctx context.Context, statement string, values ...any) (int64, error) {
	result, err := s.tx.ExecContext(ctx, s.spell(statement), values...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

func (s *store) read(ctx context.Context, query string, values ...any) (text string, exists bool, err error) {
	err = s.tx.QueryRowContext(ctx, s.spell(query), values...).Scan(&text)
	if errors.Is(err, sql.ErrNoRows) {
		return "", false, nil
	}
	return text, err == nil, err
}

// spell numbers a statement's parameters for PostgreSQL.
func (s *store) spell(statement string) string {
	for n := 1; s.dialect == postgres && strings.Contains(statement, "?"); n++ {
		statement = strings.Replace(statement, "?", fmt.Sprintf("$%d", n), 1)
	}
	return statement
}

// asciiJSON escapes all other characters, so that a table with any character set keeps them.
func asciiJSON(value any) (string, error) {
	text, err := json.Marshal(value)
	var escaped strings.Builder
	for _, letter := range string(text) {
		if letter < utf8.RuneSelf {
			escaped.WriteRune(letter)
			continue
		}
		for _, unit := range utf16.Encode([]rune{letter}) {
			fmt.Fprintf(&escaped, `\u%04x`, unit)
		}
	}
	return escaped.String(), err
}
