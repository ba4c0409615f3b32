package graphql

import (
	"cmp"
	"encoding/json"
	"regexp"

	"github.com/dodona-project/dodona/internal/classify"
)

var (
	namedOperation = regexp.MustCompile(`(?m)^\s*(?:query|mutation|subscription)\s+(\w+)`)
	// The first field describes an operation without a name. Its arguments may differ in every request.
	firstField = regexp.MustCompile(`\{\s*(?:\w+\s*:\s*)?(\w+)`)
)

// Operation identifies the operation in a request's body, which is JSON or a document. The name is
// empty for a persisted query without one. The hash is 0 for a batch, or if there is no operation.
func Operation(body []byte) (name string, hash uint32) {
	if _, batch := cutToken(body, "["); batch || len(body) == 0 {
		return "", 0
	}
	var request struct {
		OperationName, Query, DocumentID string
		Extensions                       struct{ PersistedQuery struct{ Sha256Hash string } }
	}
	if json.Unmarshal(body, &request) != nil {
		request.Query = string(body)
	}
	name = request.OperationName
	for _, pattern := range []*regexp.Regexp{namedOperation, firstField} {
		if name != "" {
			break
		}
		if match := pattern.FindStringSubmatch(request.Query); match != nil {
			name = match[1]
		}
	}
	return classify.OperationName(name), classify.Hash(cmp.Or(name, request.DocumentID, request.Extensions.PersistedQuery.Sha256Hash))
}
