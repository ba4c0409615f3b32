package ofrep

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/text/textfile"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

const targetingKey = "targetingKey"

// Query is an authorized request for one flag, or for a service's flags if Key is empty.
type Query struct {
	Service string
	Key     string
	Only    []string // comma-separated lists of the keys to evaluate in bulk; nil = all
	Public  bool     // hide server-only flags
	Body    []byte
}

func (q *Query) selectKeys(all []string) []string {
	if q.Only == nil {
		return all
	}
	wanted := strings.FieldsFunc(strings.Join(q.Only, ","), func(r rune) bool { return r == ',' || r == ' ' })
	slices.Sort(wanted)
	return slices.Compact(wanted)
}

// parseRequest converts an evaluation context as package donaof does.
func parseRequest(body []byte) (req decide.Request, failure *Result) {
	var fields map[string]json.RawMessage
	body = textfile.DecodeUnchecked(body) // an attribute may contain any character
	if len(bytes.TrimSpace(body)) > 0 && json.Unmarshal(body, &fields) != nil {
		return req, &Result{ErrorCode: parseError, ErrorDetails: "the request body must be a JSON object in UTF-8"}
	}
	var context map[string]any
	decoder := json.NewDecoder(bytes.NewReader(fields["context"]))
	decoder.UseNumber() // keeps integers of any size exact
	// Attributes outside "context" are a mistake that would silently yield defaults.
	if len(fields) > 0 && decoder.Decode(&context) != nil {
		return req, &Result{ErrorCode: invalidContext, ErrorDetails: `the request must have the form {"context": {"targetingKey": "..."}}`}
	}
	unit, isString := context[targetingKey].(string)
	if context[targetingKey] != nil && (!isString || bucket.CheckUnit(unit) != nil) {
		return req, &Result{ErrorCode: invalidContext, ErrorDetails: "targetingKey must be a string of at most 1024 bytes without a zero byte"}
	}
	req.Unit = unit
	delete(context, targetingKey)
	delete(context, flagrule.Now) // a browser must not preview a scheduled value
	for name, value := range context {
		req.Attributes = append(req.Attributes, decide.Any(name, value))
	}
	return req, nil
}
