package ofrep

import (
	"bytes"
	"encoding/json"
	"strconv"

	"github.com/dodona-project/dodona/sdk/dona/bucket"
	"github.com/dodona-project/dodona/sdk/dona/decide"
	"github.com/dodona-project/dodona/sdk/shared/flagrule"
	"github.com/dodona-project/dodona/sdk/shared/textfile"
)

const targetingKey = "targetingKey"

// parseRequest converts an evaluation context as package donaof does: strings, numbers and
// booleans become attributes, and other values are ignored.
func parseRequest(body []byte) (req decide.Request, failure *Result) {
	var fields, context map[string]json.RawMessage
	body, err := textfile.Decode(body)
	if err != nil || len(bytes.TrimSpace(body)) > 0 && json.Unmarshal(body, &fields) != nil {
		return req, &Result{ErrorCode: parseError, ErrorDetails: "the request body must be a JSON object in UTF-8"}
	}
	// Attributes outside "context" are a mistake that would silently yield defaults.
	if len(fields) > 0 && json.Unmarshal(fields["context"], &context) != nil {
		return req, &Result{ErrorCode: invalidContext, ErrorDetails: `the request must have the form {"context": {"targetingKey": "..."}}`}
	}
	if raw := context[targetingKey]; raw != nil && (json.Unmarshal(raw, &req.Unit) != nil || bucket.CheckUnit(req.Unit) != nil) {
		return req, &Result{ErrorCode: invalidContext, ErrorDetails: "targetingKey must be a string of at most 1024 bytes without a zero byte"}
	}
	delete(context, targetingKey)
	delete(context, flagrule.Now) // a browser must not preview a scheduled value
	for name, raw := range context {
		if a, ok := attribute(name, raw); ok {
			req.Attributes = append(req.Attributes, a)
		}
	}
	return req, nil
}

func attribute(name string, raw json.RawMessage) (decide.Attribute, bool) {
	switch raw[0] {
	case 't', 'f':
		return decide.Bool(name, raw[0] == 't'), true
	case '"':
		var text string
		err := json.Unmarshal(raw, &text)
		return decide.String(name, text), err == nil
	}
	if n, err := strconv.ParseInt(string(raw), 10, 64); err == nil {
		return decide.Int(name, n), true
	}
	x, err := strconv.ParseFloat(string(raw), 64)
	return decide.Float(name, x), err == nil
}
