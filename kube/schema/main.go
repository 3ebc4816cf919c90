// Adds the stored types of one Kubernetes release to the table on standard input, and prints the result.
// generate.sh writes imports.go, and names the folders of the imported packages as arguments.
// kube/src/schema.rs describes the table.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

var (
	kinds    = map[string]string{}         // by apiVersion and kind
	messages = map[string]map[int]string{} // fields by message and number
	visited  = map[reflect.Type]bool{}
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// The last two folders of a package and a type's name, as in apps.v1.Deployment.
func qualified(folder, name string) string {
	return path.Base(path.Dir(folder)) + "." + path.Base(folder) + "." + name
}

func readTable() {
	var fields map[int]string
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch words := strings.Fields(lines.Text()); words[0] {
		case "#":
		case "kind":
			kinds[words[1]+" "+words[2]] = strings.Join(words[3:], " ")
		case "message":
			fields = map[int]string{}
			messages[words[1]] = fields
		default:
			fields[must(strconv.Atoi(words[0]))] = strings.Join(words[1:], " ")
		}
	}
}

// Whether a type is a resource, and its scope, stand only in the comments for the client generator.
func readScopes(folders []string) map[string]string {
	scopes := map[string]string{}
	for _, folder := range folders {
		for _, file := range must(filepath.Glob(filepath.Join(folder, "*types*.go"))) {
			scope := ""
			for _, line := range strings.Split(string(must(os.ReadFile(file))), "\n") {
				switch words := strings.Fields(line); {
				case line == "// +genclient" && scope == "":
					scope = "namespaced"
				case line == "// +genclient:nonNamespaced" && scope != "none":
					scope = "cluster"
				case line == "// +genclient:noVerbs", line == "// +genclient:onlyVerbs=create":
					scope = "none"
				case len(words) > 1 && words[0] == "type":
					scopes[qualified(folder, words[1])], scope = scope, ""
				}
			}
		}
	}
	return scopes
}

// A named list with its own Marshal is a message of its own on the wire.
func isWrappedList(t reflect.Type) bool {
	_, marshals := reflect.PointerTo(t).MethodByName("Marshal")
	return marshals && t.Kind() == reflect.Slice
}

func addType(t reflect.Type) string {
	switch {
	case t.Kind() == reflect.Pointer:
		return addType(t.Elem())
	case reflect.PointerTo(t).Implements(reflect.TypeFor[json.Marshaler]()):
		return t.Name()
	case isWrappedList(t):
		return "StringList"
	case t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		return "bytes"
	case t.Kind() != reflect.Struct:
		return t.Kind().String()
	}
	name := qualified(t.PkgPath(), t.Name())
	if messages[name] == nil {
		messages[name] = map[int]string{}
	}
	if !visited[t] {
		visited[t] = true
		earlier, own := maps.Clone(messages[name]), map[int]bool{}
		for at := range t.NumField() {
			own[addField(name, t.Field(at))] = true
		}
		// A field that some release lacks must not appear as null in that release's objects.
		for number, line := range messages[name] {
			old, known := earlier[number]
			inAll := len(earlier) == 0 || known && own[number] && !strings.HasSuffix(old, " optional")
			if start, always := strings.CutSuffix(line, " always"); always && !inAll {
				messages[name][number] = start + " optional"
			}
		}
	}
	return name
}

// Returns the number of the field; 0 if it is not stored.
func addField(message string, field reflect.StructField) int {
	name, options, _ := strings.Cut(field.Tag.Get("json"), ",")
	wire := strings.Split(field.Tag.Get("protobuf"), ",")
	if name == "-" || len(wire) < 2 || field.Type == reflect.TypeFor[metav1.TypeMeta]() {
		return 0
	}
	t, shape := field.Type, "value"
	switch {
	case t.Kind() == reflect.Pointer:
		shape = "pointer"
	case t.Kind() == reflect.Map:
		shape, t = "map", t.Elem()
	case t.Kind() == reflect.Slice && t.Elem().Kind() != reflect.Uint8 && !isWrappedList(t):
		shape, t = "list", t.Elem()
	}
	rule := "always"
	switch {
	case name == "" && field.Anonymous:
		rule = "inline"
	case strings.Contains(options, "omitzero"):
		rule = "omitzero"
	case strings.Contains(options, "omitempty"):
		rule = "omitempty"
	}
	if name == "" {
		name = field.Name
	}
	number, line := must(strconv.Atoi(wire[1])), strings.Join([]string{name, shape, addType(t), rule}, " ")
	if old, known := messages[message][number]; known && old != line {
		fmt.Fprintf(os.Stderr, "%s %d: %s became %s\n", message, number, old, line)
		// Its new type takes over the fields that only the old one has.
		if successor := messages[addType(t)]; successor != nil {
			for number, line := range messages[strings.Fields(old)[2]] {
				if successor[number] == "" {
					successor[number] = line
				}
			}
		}
	}
	messages[message][number] = line
	return number
}

func main() {
	readTable()
	scheme, scopes := runtime.NewScheme(), readScopes(os.Args[1:])
	for _, add := range groups {
		must(0, add(scheme))
	}
	for kind, t := range scheme.AllKnownTypes() {
		isShared := strings.Contains(t.PkgPath(), "apimachinery") && kind.Group != ""
		if isShared || strings.HasSuffix(kind.Kind, "List") || kind.Version == runtime.APIVersionInternal {
			continue
		}
		message := addType(t)
		scope := scopes[message]
		if scope == "" {
			scope = "none"
		}
		kinds[kind.GroupVersion().String()+" "+kind.Kind] = message + " " + scope
	}
	for _, kind := range slices.Sorted(maps.Keys(kinds)) {
		fmt.Println("kind", kind, kinds[kind])
	}
	for _, message := range slices.Sorted(maps.Keys(messages)) {
		fmt.Println("message", message)
		for _, number := range slices.Sorted(maps.Keys(messages[message])) {
			fmt.Println(number, messages[message][number])
		}
	}
}
