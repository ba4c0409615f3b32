package proxylist

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/dodona-project/dodona/internal/text/jsonpath"
	"github.com/dodona-project/dodona/internal/text/textfile"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const (
	notArray    = "is not a JSON array of strings or objects"
	searchDepth = 5
)

func (r *Reader) parsePaths() (err error) {
	if r.itemsKnown = r.o.Items != ""; r.itemsKnown {
		if r.itemsPath, err = jsonpath.Parse(r.o.Items); err != nil {
			return fmt.Errorf("items %w", err)
		}
	}
	r.paths = map[string][]string{}
	for field, name := range r.o.Fields {
		if r.paths[field], err = jsonpath.Parse(name); err != nil {
			r.paths[field] = []string{name} // such as "Proxy Address"
		}
	}
	return nil
}

// decodeJSON reads one value, or several (JSON Lines) as an array. The decoder's own
// errors quote the input.
func decodeJSON(data []byte) (any, error) {
	if !utf8.Valid(data) {
		return nil, textfile.ErrEncoding
	}
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	for values := []any{}; ; {
		var v any
		var syntax *json.SyntaxError
		switch err := decoder.Decode(&v); {
		case errors.Is(err, io.EOF) && len(values) == 1:
			return values[0], nil
		case errors.Is(err, io.EOF):
			return values, nil
		case errors.As(err, &syntax):
			line := 1 + bytes.Count(data[:min(int(syntax.Offset), len(data))], []byte("\n"))
			return nil, fmt.Errorf("%s: syntax error near line %d", notArray, line)
		case err != nil:
			return nil, errors.New(notArray + ": it is truncated")
		}
		values = append(values, v)
	}
}

func (r *Reader) addJSON(data []byte) (page Page, err error) {
	if page.JSON, err = decodeJSON(data); err != nil {
		return page, err
	}
	if !r.itemsKnown {
		if r.itemsPath, err = r.detectItems(page.JSON); err != nil {
			return page, err
		}
		r.itemsKnown = true
	}
	container, ok := jsonpath.Get(page.JSON, r.itemsPath)
	items := elements(container)
	if r.isProxy(container) {
		items = []any{container}
	}
	var keys []string // of each item's array
	if len(r.itemsPath) > 0 {
		keys = slices.Repeat(r.itemsPath[len(r.itemsPath)-1:], len(items))
	}
	if grouped, groups, ok := byProtocol(container); ok {
		container, items, keys = nil, grouped, groups
	}
	if _, object := container.(map[string]any); !ok || items == nil && container != nil || object && len(items) > 0 && !slices.ContainsFunc(items, r.isProxy) {
		return page, errors.New("has no array of proxies at the expected path; check source.items, and that the response is not an error")
	}
	page.Repeated = r.repeated(fmt.Append(nil, items))
	for i := 0; !page.Repeated && i < len(items) && r.advance(1); i++ {
		if keys != nil {
			r.label = keyProtocol(keys[i])
		}
		switch item := items[i].(type) {
		case string:
			r.addLine(item)
		case []any:
			if r.template != nil {
				r.add(r.applyTemplate("", texts(item)))
			} else {
				r.add(r.parseCells(texts(item), ","))
			}
		case map[string]any:
			r.add(r.parseNamed(flatten(item), func(field string) (string, bool) {
				v, ok := jsonpath.Get(item, r.paths[field])
				return text(v), ok
			}))
		default:
			r.add(Entry{}, errors.New("is not a string or an object"))
		}
	}
	return page, nil
}

var protocolKey = regexp.MustCompile(`^(https?|socks(?:[45][ah]?)?)(?:proxies|proxylist|list)?$`)

// keyProtocol returns the hint in an array's key. Lists file HTTP proxies that allow CONNECT
// under https, so that key gives none.
func keyProtocol(key string) (p controlplanev1.Proxy_Protocol) {
	if m := protocolKey.FindStringSubmatch(normalize(key)); m != nil && m[1] != "https" {
		p, _ = chooseProtocol(m[1], 0) // an unsupported one is left to detection
	}
	return p
}

// byProtocol joins the arrays of an object such as {"http": [], "socks5": []}, and returns
// each item's key. found is false if the object has no such array.
func byProtocol(v any) (items []any, keys []string, found bool) {
	object, _ := v.(map[string]any)
	for _, key := range slices.Sorted(maps.Keys(object)) {
		if array, ok := object[key].([]any); ok && protocolKey.MatchString(normalize(key)) {
			items, keys, found = append(items, array...), append(keys, slices.Repeat([]string{key}, len(array))...), true
		}
	}
	return items, keys, found
}

// detectItems returns the path of the only collection of proxies in a document.
func (r *Reader) detectItems(doc any) ([]string, error) {
	if items, ok := doc.([]any); ok {
		if len(items) > 0 && !slices.ContainsFunc(items, func(v any) bool { _, number := v.(json.Number); return !number }) {
			return nil, errors.New(notArray)
		}
		return nil, nil
	}
	var arrays, objects [][]string
	var search func(v any, path []string)
	search = func(v any, path []string) {
		object, isObject := v.(map[string]any)
		grouped, _, _ := byProtocol(v)
		switch items := elements(v); {
		case !isObject && slices.ContainsFunc(items, r.isProxy), slices.ContainsFunc(grouped, r.isProxy):
			arrays = append(arrays, path)
		case !isObject || len(path) == searchDepth:
		case len(items) > 1 && !slices.ContainsFunc(items, func(v any) bool { return !r.isProxy(v) }): // keyed by ID
			objects = append(objects, path)
		default:
			if r.isProxy(v) {
				objects = append(objects, path)
			}
			for key, child := range object {
				search(child, append(slices.Clip(path), key))
			}
		}
	}
	if search(doc, nil); arrays == nil {
		arrays = objects
	}
	switch len(arrays) {
	case 0:
		return nil, errors.New(notArray + " and contains no recognizable proxy; unless it is empty or an error response, set source.items and source.fields")
	case 1:
		return arrays[0], nil
	}
	return nil, fmt.Errorf("has proxies in %d places; set source.items to the path of one, such as data.proxies", len(arrays))
}

func (r *Reader) isProxy(v any) bool {
	switch v := v.(type) {
	case string:
		e, err := r.parse(v)
		return err == nil || e.row != nil
	case map[string]any:
		if path, ok := r.paths[fieldHost]; ok {
			_, ok = jsonpath.Get(v, path)
			return ok
		}
		host := detectFields(flatten(v))[fieldHost]
		return hostRank(host) != notHost || r.isProxy(host)
	}
	return false
}

// elements returns the items of an array or the values of an object, and otherwise nil.
func elements(v any) []any {
	items, _ := v.([]any)
	if object, ok := v.(map[string]any); ok {
		items = make([]any, 0, len(object))
		for _, key := range slices.Sorted(maps.Keys(object)) {
			items = append(items, object[key])
		}
	}
	return items
}

// flatten returns an object's values by normalized key, including nested credentials.
func flatten(object map[string]any) map[string]string {
	named := map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(object)) {
		name := normalize(key)
		if nested, ok := object[key].(map[string]any); ok && slices.Contains([]string{"auth", "authentication", "credentials"}, name) {
			for inner, value := range flatten(nested) {
				if field := fieldOf[inner]; field == fieldUsername || field == fieldPassword {
					named[inner] = value
				}
			}
		}
		named[name] = text(object[key])
	}
	return named
}

func text(v any) string {
	switch v := v.(type) {
	case nil, map[string]any:
		return ""
	case []any:
		return strings.Join(texts(v), ",")
	}
	return fmt.Sprint(v)
}

func texts(values []any) (all []string) {
	for _, v := range values {
		all = append(all, text(v))
	}
	return all
}
