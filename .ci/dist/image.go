package main

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"strings"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	oci "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// imageUser is the conventional user and group ID of non-root images.
const imageUser = 65532

// writeImage writes a multi-platform image as a tar of an OCI image layout.
func (r *release) writeImage(platforms []platform) error {
	layout := tree{oci.ImageLayoutFile: {data: mustJSON(oci.ImageLayout{Version: oci.ImageLayoutVersion})}}
	blob := func(mediaType string, data []byte) oci.Descriptor {
		d := digest.FromBytes(data)
		layout["blobs/sha256/"+d.Encoded()] = entry{data: data}
		return oci.Descriptor{MediaType: mediaType, Digest: d, Size: int64(len(data))}
	}
	schema := specs.Versioned{SchemaVersion: 2}
	index := oci.Index{Versioned: schema, MediaType: oci.MediaTypeImageIndex}
	for _, p := range platforms {
		var layer bytes.Buffer
		diffID := digest.SHA256.Digester()
		if err := r.writeTarGz(&layer, diffID.Hash(), r.rootFS(p)); err != nil {
			return err
		}
		config := r.imageConfig(p, diffID.Digest())
		manifest := blob(oci.MediaTypeImageManifest, mustJSON(oci.Manifest{
			Versioned: schema, MediaType: oci.MediaTypeImageManifest,
			Config: blob(oci.MediaTypeImageConfig, mustJSON(config)),
			Layers: []oci.Descriptor{blob(oci.MediaTypeImageLayerGzip, layer.Bytes())},
		}))
		manifest.Platform = &config.Platform
		index.Manifests = append(index.Manifests, manifest)
	}
	tag := strings.ReplaceAll(r.version, "+", "_") // tags cannot contain +
	image := blob(oci.MediaTypeImageIndex, mustJSON(index))
	image.Annotations = map[string]string{oci.AnnotationRefName: tag, "io.containerd.image.name": "localhost/dodona:" + tag}
	index.Manifests = []oci.Descriptor{image}
	layout[oci.ImageIndexFile] = entry{data: mustJSON(index)}
	return r.create("dodona_"+r.version+"_image.tar", func(w io.Writer) error { return r.writeTar(w, layout) })
}

func (r *release) imageConfig(p platform, layer digest.Digest) oci.Image {
	return oci.Image{
		Created:  &r.time,
		Platform: oci.Platform{OS: p.os, Architecture: p.arch},
		RootFS:   oci.RootFS{Type: "layers", DiffIDs: []digest.Digest{layer}},
		History:  []oci.History{{Created: &r.time, CreatedBy: "make dist"}},
		Config: oci.ImageConfig{
			User:         fmt.Sprintf("%d:%[1]d", imageUser),
			Env:          []string{"PATH=/usr/bin"},
			Cmd:          []string{"dona-host", "--config", "/var/lib/dona/dona.yaml"},
			WorkingDir:   "/",
			ExposedPorts: map[string]struct{}{"7600/tcp": {}, "7601/tcp": {}, "7602/tcp": {}},
			Labels:       map[string]string{oci.AnnotationTitle: "Dodona", oci.AnnotationDescription: description, oci.AnnotationVersion: r.version},
		},
	}
}

func (r *release) rootFS(p platform) tree {
	files := tree{
		"etc/passwd":                        {data: fmt.Appendf(nil, "root:x:0:0::/:/sbin/nologin\ndona:x:%d:%[1]d::/var/lib/dona:/sbin/nologin\n", imageUser)},
		"etc/group":                         {data: fmt.Appendf(nil, "root:x:0:\ndona:x:%d:\n", imageUser)},
		"etc/ssl/certs/ca-certificates.crt": {data: rootCertificates()},
		"tmp":                               {dir: true, mode: 0o1777},
		"var/lib/dona":                      {dir: true, mode: 0o700, owner: imageUser},
	}
	for _, name := range programs {
		files["usr/bin/"+name] = entry{source: r.binary(p, name), mode: 0o755}
	}
	return files
}

// rootCertificates returns Mozilla's roots, so that the build machine's private CAs stay
// out of the image. PEM cannot express partial distrust, so those roots are omitted.
func rootCertificates() (text []byte) {
	for root := range bundle.Roots() {
		if root.Constraint == nil {
			text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})...)
		}
	}
	return text
}

func mustJSON(v any) []byte {
	data, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return data
}
