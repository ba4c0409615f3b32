package graphql

import (
	"cmp"
	"encoding/json"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

var (
	namedOperation = regexp.MustCompile(`(?m)^\s*(?:query|mutation|subscription)\s+(\w+)`)
	// The first field describes an operation without a name. Its arguments may differ in every request.
	firstField = regexp.MustCompile(`\{\s*(?:\w+\s*:\s*)?(\w+)`)
)

// A request has the parameters that identify an operation.
type request struct {
	OperationName, Query, DocumentID string
	Extensions                       struct{ PersistedQuery struct{ Sha256Hash string } }
}

// Operation identifies the operation in a request's body, which is JSON or a document. The name is
// empty for a persisted query without one. The hash is 0 for a batch, or if there is no operation.
func Operation(body []byte) (name string, hash uint32) {
	if _, batch := cutToken(body, "["); batch || len(body) == 0 {
		return "", 0
	}
	var r request
	if json.Unmarshal(body, &r) != nil {
		r.Query = string(body)
	}
	return r.identify()
}

// OperationInURL is Operation for a GET request. It also returns the query without GraphQL's
// parameters. If the hash is 0, that is the whole query.
func OperationInURL(req *http.Request) (name string, hash uint32, otherParameters string) {
	rawQuery := req.URL.RawQuery
	if rawQuery == "" || !reqkind.IsRead(req) || !IsRequest(req) {
		return "", 0, rawQuery
	}
	var r request
	var others []string
	for parameter := range strings.SplitSeq(rawQuery, "&") {
		key, encoded, _ := strings.Cut(parameter, "=")
		value, _ := url.QueryUnescape(encoded) // an invalid value is empty
		switch key {
		case "operationName":
			r.OperationName = value
		case "query":
			r.Query = value
		case "documentId":
			r.DocumentID = value
		case "extensions":
			_ = json.Unmarshal([]byte(value), &r.Extensions) // invalid ones identify nothing
		case "variables":
		default:
			others = append(others, parameter)
		}
	}
	name, hash = r.identify()
	if hash == 0 {
		return "", 0, rawQuery
	}
	return name, hash, strings.Join(others, "&")
}

func (r request) identify() (name string, hash uint32) {
	name = r.OperationName
	for _, pattern := range []*regexp.Regexp{namedOperation, firstField} {
		if name != "" {
			break
		}
		if match := pattern.FindStringSubmatch(r.Query); match != nil {
			name = match[1]
		}
	}
	return classify.OperationName(name), classify.Hash(cmp.Or(name, r.DocumentID, r.Extensions.PersistedQuery.Sha256Hash))
}
