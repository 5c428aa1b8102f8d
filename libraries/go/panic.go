package sekali

import (
	"fmt"
	"path"
	"runtime"
	"runtime/debug"
	"strings"
)

// panicError is a panic of the application's code. Sekali gets only its message and its place.
type panicError struct {
	message string
	place   string
	stack   []byte
}

func (p panicError) Error() string { return fmt.Sprintf("%s\n%s", p.message, p.stack) }

// recovering turns a panic into an error. Otherwise net/http would drop the connection, and Sekali
// would take the whole application for down.
//
// One panic is beyond this: if the Value method of a query's argument panics, database/sql keeps a
// lock that its Rollback then waits for. The request hangs, and Sekali reports its timeout.
func recovering(code func() error) (err error) {
	// The result of recover does not show panic(nil) before Go 1.21.
	hasReturned := false
	defer func() {
		if cause := recover(); !hasReturned {
			err = panicError{message: fmt.Sprintf("panic: %v", cause), place: placeOfPanic(), stack: debug.Stack()}
		}
	}()

	if err = code(); err != nil {
		_ = err.Error() // a nil pointer in an error panics here, and not in the answer
	}
	hasReturned = true
	return err
}

// placeOfPanic returns the innermost line outside of the standard library, such as
// "shop/pay.go:36". Only the deferred function of recovering calls it.
func placeOfPanic() string {
	const ownFrames = 3 // runtime.Callers, this function, and the deferred one
	callers := make([]uintptr, 64)
	frames := runtime.CallersFrames(callers[:runtime.Callers(ownFrames, callers)])

	// The path of runtime/panic.go shows where the standard library is. With -trimpath it does not,
	// and the place may then be in there.
	frame, hasMore := frames.Next()
	standard := strings.TrimSuffix(frame.File, "runtime/panic.go")
	for hasMore {
		frame, hasMore = frames.Next()
		isStandard := strings.HasPrefix(frame.Function, "runtime.") || standard != "" && strings.HasPrefix(frame.File, standard)
		if !isStandard {
			return fmt.Sprintf("%s/%s:%d", path.Base(path.Dir(frame.File)), path.Base(frame.File), frame.Line)
		}
	}
	return ""
}
