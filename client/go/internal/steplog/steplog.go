// Package steplog formats records of log/slog as lines for the log of a step.
package steplog

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
)

type handler struct {
	write func(string)
	// attrs is formatted already. group is the prefix of further keys.
	attrs, group string
}

// NewHandler returns a handler that writes `WARN message key=value`. Nodes record the time, and Info has no level.
func NewHandler(write func(string)) slog.Handler { return handler{write: write} }

func (handler) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelInfo }

func (h handler) Handle(_ context.Context, record slog.Record) error {
	line := record.Message + h.attrs
	if record.Level != slog.LevelInfo {
		line = record.Level.String() + " " + line
	}
	for attr := range record.Attrs {
		line += format(h.group, attr)
	}
	h.write(line)
	return nil
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	for _, attr := range attrs {
		h.attrs += format(h.group, attr)
	}
	return h
}

func (h handler) WithGroup(name string) slog.Handler {
	if name != "" {
		h.group += name + "."
	}
	return h
}

// format quotes only with the escapes of %q, because masks know these.
func format(group string, attr slog.Attr) string {
	value := attr.Value.Resolve()
	if value.Kind() == slog.KindGroup {
		return handler{group: group}.WithGroup(attr.Key).WithAttrs(value.Group()).(handler).attrs
	}
	var text string
	switch held := value.Any().(type) {
	case nil:
		if attr.Key == "" {
			return ""
		}
		text = "<nil>"
	case []byte:
		text = string(held)
	default:
		text = fmt.Sprintf("%+v", held)
	}
	// A text with a backslash may have escapes already. A second round would hide a secret from the mask.
	if text == "" || strings.ContainsAny(text, " =\r\n\t") && !strings.Contains(text, `\`) {
		text = strconv.Quote(text)
	}
	return " " + group + attr.Key + "=" + text
}
