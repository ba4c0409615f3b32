package fetch

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"path"
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/shape"
)

const (
	// After maxFalseLeads downloads that look wrong in the same way and are not, stable's visitors are
	// spared more requests. Some servers respond to every HEAD with the length 0.
	maxFalseLeads = 20
	// signatureLength is how many bytes identify a file's format, as "%PDF" does.
	signatureLength = 4
	// maxMessageBytes is the length up to which a file of a binary type may be an error message. A
	// server that derives the type from the file's name keeps it for its errors.
	maxMessageBytes = 512
)

// Originals has stable's side of the downloads that the canary may have replaced with an error
// message, or with nothing. Only the comparison shows that: a healthy file may be empty or be text.
type Originals struct {
	stable     *Variant
	locate     func(Asset) Asset
	bodies     map[string]*Response // by URL, because a GET may work only once
	falseLeads map[lead]int
}

// A lead is the problem that a response suggests for a kind of file.
type lead struct{ extension, problem string }

// NewOriginals requires a function that returns the asset under which stable serves one of the canary.
func NewOriginals(stable *Variant, locate func(Asset) Asset) *Originals {
	return &Originals{stable: stable, locate: locate, bodies: map[string]*Response{}, falseLeads: map[lead]int{}}
}

func isDownload(kind markup.Kind) bool { return kind == markup.Download || kind == markup.Media }

// messageFormat returns "" unless a media type is one that error messages have.
func messageFormat(mediaType string) string {
	switch {
	case shape.IsJSON(mediaType):
		return "json"
	case mediaType == "application/xml", mediaType == "text/xml":
		return "xml"
	case mediaType == "text/plain", mediaType == MediaHTML:
		return mediaType
	}
	return ""
}

// suggestedProblem returns "" for a successful response that does not look like an error.
func suggestedProblem(r *Response) string {
	switch {
	case messageFormat(r.MediaType) != "" && (r.length != 0 || r.isHEAD):
		return fmt.Sprintf("returns %.64s", r.MediaType)
	case r.length == 0:
		return "is empty"
	case isShortForItsType(r):
		return "is a short text instead of the file"
	}
	return ""
}

func isShortForItsType(r *Response) bool {
	return r.length > 0 && r.length <= maxMessageBytes && !strings.HasPrefix(r.MediaType, "text/")
}

// replacementOf returns the problem of a download that has succeeded on the canary, or "". It may
// replace the response to HEAD with that to a GET.
func (v *Variant) replacementOf(ctx context.Context, a Asset, r *Response) string {
	o, found := v.Originals, lead{path.Ext(a.URL.Path), suggestedProblem(r)}
	if o == nil || found.problem == "" {
		return ""
	}
	if o.falseLeads[found] >= maxFalseLeads && !o.stable.Pacer.unpaced {
		return ""
	}
	if before := o.headers(ctx, a); before != nil && mayBeReplaced(before, r) {
		if r.isHEAD {
			latency := r.Latency
			*r = v.Get(ctx, r.Endpoint, a.URL, fileTarget(a.Kind, false), classify.AssetHead)
			r.Latency += latency
		}
		if problem := o.confirm(ctx, a, r); problem != "" {
			return problem
		}
	}
	o.falseLeads[found]++
	return ""
}

// mayBeReplaced compares only headers.
func mayBeReplaced(before, after *Response) bool {
	hasSameLength := after.length > 0 && after.length == before.length
	becameEmpty := after.length == 0 && before.length != 0
	becameShort := isShortForItsType(after) && messageFormat(after.MediaType) == "" && before.length > maxMessageBytes
	changedType := becameMessage(before, after) && !hasSameLength
	return becameEmpty || becameShort || changedType
}

func becameMessage(before, after *Response) bool {
	format := messageFormat(after.MediaType)
	return format != "" && format != messageFormat(before.MediaType)
}

// confirm compares the first bytes of a download with those on stable.
func (o *Originals) confirm(ctx context.Context, a Asset, after *Response) string {
	switch {
	case after.Redirect != nil:
		return ""
	case !after.Succeeded():
		return after.Describe()
	case suggestedProblem(after) == "", !isText(after.Body):
		return ""
	}
	before := o.body(ctx, a)
	switch {
	case before == nil, len(before.Body) == 0:
		return ""
	case len(after.Body) == 0, isMessageInPlaceOf(before, after):
		return suggestedProblem(after)
	}
	return ""
}

// isMessageInPlaceOf tells an error message from the same kind of file with another media type.
func isMessageInPlaceOf(before, after *Response) bool {
	signature := before.Body[:min(len(before.Body), signatureLength)]
	if bytes.HasPrefix(after.Body, signature) {
		return false
	}
	if !becameMessage(before, after) {
		return !isText(before.Body)
	}
	wasUntyped := before.MediaType == "" || before.MediaType == "application/octet-stream"
	hasGainedType := wasUntyped && isText(before.Body) && after.MediaType == "text/plain"
	return !hasGainedType
}

// isText is true for an empty body.
func isText(head []byte) bool { return strings.HasPrefix(http.DetectContentType(head), "text/") }

// headers returns nil unless stable serves the file. It asks again each time, because a store that
// both variants share may have failed.
func (o *Originals) headers(ctx context.Context, a Asset) *Response {
	a = o.locate(a)
	return o.request(a, func(endpoint string) Response { return o.stable.getAsset(ctx, endpoint, a, false, classify.AssetHead) })
}

// body is headers with the first bytes of the file.
func (o *Originals) body(ctx context.Context, a Asset) *Response {
	a = o.locate(a)
	if known := o.bodies[a.URL.String()]; known != nil {
		return known
	}
	return o.request(a, func(endpoint string) Response {
		return o.stable.Get(ctx, endpoint, a.URL, fileTarget(a.Kind, false), classify.AssetHead)
	})
}

// request uses the first endpoint of stable that can be reached.
func (o *Originals) request(a Asset, send func(endpoint string) Response) *Response {
	var r Response
	for _, endpoint := range o.stable.Endpoints {
		if r = send(endpoint); !r.Unreachable() {
			break
		}
	}
	if !r.Succeeded() {
		return nil
	}
	if !r.isHEAD && len(o.bodies) < maxCachedAssets {
		o.bodies[a.URL.String()] = &r
	}
	return &r
}
