package plugin

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/internal/protocol/schema"
)

// maxInstances is how many configured instances a process keeps. Those used
// least recently go first; the host configures one again when it is told that
// it is not known.
const maxInstances = 16_384

// configurer holds the configurations of all instances and the plugin's own
// Configure, if it has one.
type configurer struct {
	method reflect.Value // Configure(ctx, T) error; invalid = takes no configuration
	typ    reflect.Type  // T, never a pointer
	ptr    bool          // Configure takes *T
	text   string        // JSON Schema of T
	schema *schema.Schema

	mu        sync.Mutex
	instances *simplelru.LRU[string, instance]
}

type instance struct {
	digest string // canonical JSON of the configuration
	config any    // T or *T
}

var (
	contextType = reflect.TypeFor[context.Context]()
	errorType   = reflect.TypeFor[error]()
)

func newConfigurer(impl any) (*configurer, error) {
	c := &configurer{}
	c.instances, _ = simplelru.NewLRU[string, instance](maxInstances, nil) // fails only for a size below 1
	if m := reflect.ValueOf(impl).MethodByName("Configure"); m.IsValid() {
		t := m.Type()
		if t.NumIn() != 2 || t.In(0) != contextType || t.NumOut() != 1 || t.Out(0) != errorType {
			return nil, fmt.Errorf("%T has Configure with signature %s: must be Configure(context.Context, T) error with T a struct or a pointer to one", impl, t)
		}
		c.method, c.typ = m, t.In(1)
		if c.typ.Kind() == reflect.Pointer {
			c.typ, c.ptr = c.typ.Elem(), true
		}
		var err error
		if c.text, err = schema.Of(c.typ); err != nil {
			return nil, err
		}
	}
	var err error
	c.schema, err = schema.Compile(c.text)
	return c, err
}

// ConfigSchema returns the JSON Schema of the plugin's configuration, or "" if it has none.
func (p *Plugin) ConfigSchema() (string, error) {
	c, err := newConfigurer(p.impl)
	if err != nil {
		return "", err
	}
	return c.text, nil
}

// configure checks a configuration and, unless only asked to check, makes it
// that of the instance. Repeating it changes nothing and does not call the
// plugin's Configure again.
func (c *configurer) configure(ctx context.Context, id string, config *structpb.Struct, checkOnly bool) ([]schema.Violation, error) {
	if bad := c.schema.Check(config); len(bad) > 0 {
		return bad, nil
	}
	text, err := schema.JSON(config)
	if err != nil {
		return []schema.Violation{{Message: err.Error()}}, nil //nolint:nilerr // a config that is no JSON is refused: that is an answer
	}
	if !checkOnly && c.holds(id, string(text)) {
		return nil, nil
	}
	value, bad, err := c.decode(ctx, text)
	if err != nil || len(bad) > 0 || checkOnly {
		return bad, err
	}
	c.keep(id, instance{digest: string(text), config: value})
	return nil, nil
}

func (c *configurer) decode(ctx context.Context, text []byte) (any, []schema.Violation, error) {
	if !c.method.IsValid() {
		return nil, nil, nil
	}
	v := reflect.New(c.typ)
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(v.Interface()); err != nil {
		return nil, []schema.Violation{{Message: err.Error()}}, nil //nolint:nilerr // as above
	}
	if !c.ptr {
		v = v.Elem()
	}
	out := c.method.Call([]reflect.Value{reflect.ValueOf(ctx), v})
	if err, _ := out[0].Interface().(error); err != nil {
		if ctx.Err() != nil {
			return nil, nil, ctx.Err()
		}
		return nil, []schema.Violation{{Message: err.Error()}}, nil
	}
	return v.Interface(), nil, nil
}

func (c *configurer) holds(id, digest string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	i, ok := c.instances.Peek(id)
	return ok && i.digest == digest
}

func (c *configurer) keep(id string, i instance) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.instances.Add(id, i)
}

// lookup returns the configuration of an instance, and false when the plugin
// takes one and was not given it.
func (c *configurer) lookup(id string) (any, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	i, ok := c.instances.Get(id)
	if !ok {
		return nil, !c.method.IsValid()
	}
	return i.config, true
}
