// A test API server built from the Kubernetes libraries, with etcd storage, the watch cache, custom resources and
// RBAC. It has no per-kind validation and no controllers, so objects are stored as written. Logs and node endpoints
// are proxied to a configured kubelet.
package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path"
	"reflect"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	extensions "k8s.io/apiextensions-apiserver/pkg/apiserver"
	extensionsoptions "k8s.io/apiextensions-apiserver/pkg/cmd/server/options"
	extensionsopenapi "k8s.io/apiextensions-apiserver/pkg/generated/openapi"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/authentication/request/bearertoken"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints"
	"k8s.io/apiserver/pkg/endpoints/openapi"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/apiserver/pkg/registry/generic"
	"k8s.io/apiserver/pkg/registry/generic/registry"
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/apiserver/pkg/server"
	"k8s.io/apiserver/pkg/server/filters"
	"k8s.io/apiserver/pkg/server/options"
	"k8s.io/apiserver/pkg/storage/names"
	"k8s.io/apiserver/pkg/storage/storagebackend"
	"k8s.io/apiserver/pkg/util/compatibility"
)

// An object kind and its list type.
type kind struct {
	resource, singular string
	isNamespaced       bool
	object, list       runtime.Object
}

var kinds = map[schema.GroupVersion][]kind{
	corev1.SchemeGroupVersion: {
		{"configmaps", "configmap", true, &corev1.ConfigMap{}, &corev1.ConfigMapList{}},
		{"endpoints", "endpoints", true, &corev1.Endpoints{}, &corev1.EndpointsList{}},
		{"events", "event", true, &corev1.Event{}, &corev1.EventList{}},
		{"namespaces", "namespace", false, &corev1.Namespace{}, &corev1.NamespaceList{}},
		{"nodes", "node", false, &corev1.Node{}, &corev1.NodeList{}},
		{"pods", "pod", true, &corev1.Pod{}, &corev1.PodList{}},
		{"secrets", "secret", true, &corev1.Secret{}, &corev1.SecretList{}},
		{"services", "service", true, &corev1.Service{}, &corev1.ServiceList{}},
	},
	appsv1.SchemeGroupVersion: {
		{"daemonsets", "daemonset", true, &appsv1.DaemonSet{}, &appsv1.DaemonSetList{}},
		{"deployments", "deployment", true, &appsv1.Deployment{}, &appsv1.DeploymentList{}},
		{"replicasets", "replicaset", true, &appsv1.ReplicaSet{}, &appsv1.ReplicaSetList{}},
		{"statefulsets", "statefulset", true, &appsv1.StatefulSet{}, &appsv1.StatefulSetList{}},
	},
	batchv1.SchemeGroupVersion: {
		{"jobs", "job", true, &batchv1.Job{}, &batchv1.JobList{}},
	},
	discoveryv1.SchemeGroupVersion: {
		{"endpointslices", "endpointslice", true, &discoveryv1.EndpointSlice{}, &discoveryv1.EndpointSliceList{}},
	},
	networkingv1.SchemeGroupVersion: {
		{"ingresses", "ingress", true, &networkingv1.Ingress{}, &networkingv1.IngressList{}},
	},
	rbacv1.SchemeGroupVersion: {
		{"clusterrolebindings", "clusterrolebinding", false, &rbacv1.ClusterRoleBinding{}, &rbacv1.ClusterRoleBindingList{}},
		{"clusterroles", "clusterrole", false, &rbacv1.ClusterRole{}, &rbacv1.ClusterRoleList{}},
		{"rolebindings", "rolebinding", true, &rbacv1.RoleBinding{}, &rbacv1.RoleBindingList{}},
		{"roles", "role", true, &rbacv1.Role{}, &rbacv1.RoleList{}},
	},
}

// A strategy that applies no validation.
type strategy struct {
	runtime.ObjectTyper
	names.NameGenerator
	isNamespaced bool
}

func (s strategy) NamespaceScoped() bool                                               { return s.isNamespaced }
func (strategy) PrepareForCreate(context.Context, runtime.Object)                      {}
func (strategy) Validate(context.Context, runtime.Object) field.ErrorList              { return nil }
func (strategy) WarningsOnCreate(context.Context, runtime.Object) []string             { return nil }
func (strategy) Canonicalize(runtime.Object)                                           {}
func (strategy) AllowCreateOnUpdate(context.Context) bool                              { return false }
func (strategy) PrepareForUpdate(_ context.Context, _, _ runtime.Object)               {}
func (strategy) ValidateUpdate(_ context.Context, _, _ runtime.Object) field.ErrorList { return nil }
func (strategy) WarningsOnUpdate(_ context.Context, _, _ runtime.Object) []string      { return nil }
func (strategy) AllowUnconditionalUpdate(context.Context) bool                         { return true }

// The fields that selectors can use.
func attributes(object runtime.Object) (labels.Set, fields.Set, error) {
	metadata, err := meta.Accessor(object)
	if err != nil {
		return nil, nil, err
	}
	found := fields.Set{"metadata.name": metadata.GetName(), "metadata.namespace": metadata.GetNamespace()}
	switch object := object.(type) {
	case *corev1.Pod:
		found["spec.nodeName"] = object.Spec.NodeName
		found["spec.restartPolicy"] = string(object.Spec.RestartPolicy)
		found["spec.schedulerName"] = object.Spec.SchedulerName
		found["spec.serviceAccountName"] = object.Spec.ServiceAccountName
		found["spec.hostNetwork"] = fmt.Sprint(object.Spec.HostNetwork)
		found["status.phase"] = string(object.Status.Phase)
		found["status.podIP"] = object.Status.PodIP
		found["status.nominatedNodeName"] = object.Status.NominatedNodeName
	case *corev1.Node:
		found["spec.unschedulable"] = fmt.Sprint(object.Spec.Unschedulable)
	case *corev1.Secret:
		found["type"] = string(object.Type)
	}
	return metadata.GetLabels(), found, nil
}

func fresh(example runtime.Object) func() runtime.Object {
	kind := reflect.TypeOf(example).Elem()
	return func() runtime.Object { return reflect.New(kind).Interface().(runtime.Object) }
}

type cluster struct {
	scheme *runtime.Scheme
	codecs serializer.CodecFactory
	stores map[string]*registry.Store
	tokens string
}

func newCluster(tokens string) *cluster {
	scheme := runtime.NewScheme()
	for version, kinds := range kinds {
		hub := schema.GroupVersion{Group: version.Group, Version: runtime.APIVersionInternal}
		metav1.AddToGroupVersion(scheme, version)
		for _, kind := range kinds {
			// The objects are kept as they are written, so that there is nothing to convert.
			scheme.AddKnownTypes(version, kind.object, kind.list)
			scheme.AddKnownTypes(hub, kind.object, kind.list)
			known, err := knownFields(kind.object)
			check(err)
			name := version.WithKind(reflect.TypeOf(kind.object).Elem().Name())
			check(scheme.AddFieldLabelConversionFunc(name, func(label, value string) (string, string, error) {
				if !known.Has(label) {
					return "", "", fmt.Errorf("field label not supported: %s", label)
				}
				return label, value, nil
			}))
		}
		check(scheme.SetVersionPriority(version))
	}
	metav1.AddToGroupVersion(scheme, schema.GroupVersion{Version: "v1"})
	return &cluster{scheme, serializer.NewCodecFactory(scheme), map[string]*registry.Store{}, tokens}
}

func knownFields(object runtime.Object) (fields.Set, error) {
	_, found, err := attributes(object)
	return found, err
}

// Serves the built-in kinds.
func (c *cluster) install(to *server.GenericAPIServer, storage *options.EtcdOptions) {
	versions := []schema.GroupVersion{}
	for version := range kinds {
		versions = append(versions, version)
	}
	backend := *storage
	backend.StorageConfig.Codec = c.codecs.LegacyCodec(versions...)
	factory := &options.SimpleStorageFactory{StorageConfig: backend.StorageConfig}
	getter := backend.CreateRESTOptionsGetter(factory, nil)
	for version, kinds := range kinds {
		served := map[string]rest.Storage{}
		for _, kind := range kinds {
			resource := schema.GroupResource{Group: version.Group, Resource: kind.resource}
			rules := strategy{c.scheme, names.SimpleNameGenerator, kind.isNamespaced}
			store := &registry.Store{
				NewFunc:                   fresh(kind.object),
				NewListFunc:               fresh(kind.list),
				DefaultQualifiedResource:  resource,
				SingularQualifiedResource: schema.GroupResource{Group: version.Group, Resource: kind.singular},
				CreateStrategy:            rules,
				UpdateStrategy:            rules,
				DeleteStrategy:            rules,
				TableConvertor:            rest.NewDefaultTableConvertor(resource),
			}
			check(store.CompleteWithOptions(&generic.StoreOptions{RESTOptions: getter, AttrFunc: attributes}))
			served[kind.resource] = store
			c.stores[kind.resource] = store
		}
		root := server.APIGroupPrefix
		if version.Group == "" {
			root = server.DefaultLegacyAPIPrefix
		}
		group := endpoints.APIGroupVersion{
			Storage:                    served,
			Root:                       root,
			GroupVersion:               version,
			OptionsExternalVersion:     &schema.GroupVersion{Version: "v1"},
			Serializer:                 c.codecs,
			ParameterCodec:             runtime.NewParameterCodec(c.scheme),
			Typer:                      c.scheme,
			Creater:                    c.scheme,
			Convertor:                  c.scheme,
			ConvertabilityChecker:      c.scheme,
			Defaulter:                  c.scheme,
			Namer:                      runtime.Namer(meta.NewAccessor()),
			UnsafeConvertor:            runtime.UnsafeObjectConvertor(c.scheme),
			TypeConverter:              managedfields.NewDeducedTypeConverter(),
			EquivalentResourceRegistry: to.EquivalentResourceRegistry,
			Authorizer:                 to.Authorizer,
			MinRequestTimeout:          time.Duration(minWatch) * time.Second,
			MaxRequestBodyBytes:        3 << 20,
		}
		_, _, err := group.InstallREST(to.Handler.GoRestfulContainer)
		check(err)
	}
}

// Authenticates tokens from a file, which is reread for each request so that tokens can rotate. Each line has a
// token, a user and its groups.
func (c *cluster) authenticate(_ context.Context, token string) (*authenticator.Response, bool, error) {
	file, err := os.Open(c.tokens)
	if err != nil {
		return nil, false, err
	}
	defer file.Close()
	for lines := bufio.NewScanner(file); lines.Scan(); {
		if words := strings.Fields(lines.Text()); len(words) > 1 && words[0] == token {
			found := user.DefaultInfo{Name: words[1], Groups: append(words[2:], user.AllAuthenticated)}
			return &authenticator.Response{User: &found}, true, nil
		}
	}
	return nil, false, nil
}

func list[T any](ctx context.Context, c *cluster, resource, namespace string) []T {
	ctx = request.WithNamespace(ctx, namespace)
	found, err := c.stores[resource].List(ctx, &internalversion.ListOptions{})
	check(err)
	return reflect.ValueOf(found).Elem().FieldByName("Items").Interface().([]T)
}

func (c *cluster) authorize(ctx context.Context, asked authorizer.Attributes) (authorizer.Decision, string, error) {
	if slices.Contains(asked.GetUser().GetGroups(), user.SystemPrivilegedGroup) {
		return authorizer.DecisionAllow, "", nil
	}
	rules := []rbacv1.PolicyRule{}
	add := func(namespace string, subjects []rbacv1.Subject, role rbacv1.RoleRef) {
		if !slices.ContainsFunc(subjects, func(subject rbacv1.Subject) bool { return is(subject, asked.GetUser()) }) {
			return
		}
		if role.Kind == "Role" {
			for _, found := range list[rbacv1.Role](ctx, c, "roles", namespace) {
				if found.Name == role.Name {
					rules = append(rules, found.Rules...)
				}
			}
			return
		}
		for _, found := range list[rbacv1.ClusterRole](ctx, c, "clusterroles", "") {
			if found.Name == role.Name {
				rules = append(rules, found.Rules...)
			}
		}
	}
	for _, binding := range list[rbacv1.ClusterRoleBinding](ctx, c, "clusterrolebindings", "") {
		add("", binding.Subjects, binding.RoleRef)
	}
	if namespace := asked.GetNamespace(); namespace != "" {
		for _, binding := range list[rbacv1.RoleBinding](ctx, c, "rolebindings", namespace) {
			add(namespace, binding.Subjects, binding.RoleRef)
		}
	}
	if slices.ContainsFunc(rules, func(rule rbacv1.PolicyRule) bool { return allows(rule, asked) }) {
		return authorizer.DecisionAllow, "", nil
	}
	fmt.Printf("FORBIDDEN %s %s %s\n", asked.GetUser().GetName(), asked.GetVerb(), asked.GetPath())
	return authorizer.DecisionNoOpinion, "no role allows it", nil
}

func is(subject rbacv1.Subject, who user.Info) bool {
	switch subject.Kind {
	case rbacv1.ServiceAccountKind:
		return who.GetName() == "system:serviceaccount:"+subject.Namespace+":"+subject.Name
	case rbacv1.GroupKind:
		return slices.Contains(who.GetGroups(), subject.Name)
	}
	return who.GetName() == subject.Name
}

func allows(rule rbacv1.PolicyRule, asked authorizer.Attributes) bool {
	has := func(names []string, name string) bool {
		return slices.Contains(names, name) || slices.Contains(names, "*")
	}
	if !has(rule.Verbs, asked.GetVerb()) {
		return false
	}
	if !asked.IsResourceRequest() {
		return slices.ContainsFunc(rule.NonResourceURLs, func(url string) bool {
			prefix, isPrefix := strings.CutSuffix(url, "*")
			return url == asked.GetPath() || isPrefix && strings.HasPrefix(asked.GetPath(), prefix)
		})
	}
	resource := asked.GetResource()
	if asked.GetSubresource() != "" {
		resource += "/" + asked.GetSubresource()
	}
	isNamed := len(rule.ResourceNames) == 0 || slices.Contains(rule.ResourceNames, asked.GetName())
	return has(rule.APIGroups, asked.GetAPIGroup()) && has(rule.Resources, resource) && isNamed
}

// Proxies log and node requests to the kubelet.
func withKubelet(next http.Handler, kubelet *url.URL) http.Handler {
	proxy := httputil.ReverseProxy{FlushInterval: -1, Rewrite: func(both *httputil.ProxyRequest) {
		asked, _ := request.RequestInfoFrom(both.In.Context())
		both.SetURL(kubelet)
		if asked.Subresource == "log" {
			container := both.In.URL.Query().Get("container")
			both.Out.URL.Path = path.Join("/containerLogs", asked.Namespace, asked.Name, container)
		} else {
			both.Out.URL.Path = "/" + strings.Join(asked.Parts[3:], "/")
		}
	}}
	return http.HandlerFunc(func(to http.ResponseWriter, from *http.Request) {
		asked, _ := request.RequestInfoFrom(from.Context())
		switch asked.Resource + "/" + asked.Subresource {
		case "pods/log", "nodes/proxy":
			proxy.ServeHTTP(to, from)
		default:
			next.ServeHTTP(to, from)
		}
	})
}

// The minimum duration of a watch, in seconds.
var minWatch = 1800

func main() {
	folder := flag.String("folder", "", "for certificates")
	port := flag.Int("port", 0, "where the API is served")
	etcd := flag.String("etcd", "", "the URL of etcd")
	tokens := flag.String("tokens", "", "a file with a token, a user and its groups on each line")
	kubelet := flag.String("kubelet", "", "the URL of a kubelet")
	watch := flag.Int("watch", minWatch, "how many seconds a watch lasts at least; twice as long at most")
	flag.Parse()
	minWatch = *watch
	kubeletURL, err := url.Parse(*kubelet)
	check(err)

	check(os.Chdir(*folder))
	backend := storagebackend.NewDefaultConfig("/registry", extensions.Codecs.LegacyCodec(
		extensions.Scheme.PrioritizedVersionsAllGroups()...))
	backend.Transport.ServerList = []string{*etcd}
	storage := options.NewEtcdOptions(backend)
	storage.SkipHealthEndpoints = true

	serving := options.NewSecureServingOptions()
	serving.BindAddress = net.ParseIP("127.0.0.1")
	serving.BindPort = *port
	serving.ServerCert.CertDirectory = "certificates"
	check(serving.MaybeDefaultWithSelfSignedCerts("localhost", nil, []net.IP{serving.BindAddress}))

	cluster := newCluster(*tokens)
	config := server.NewRecommendedConfig(extensions.Codecs)
	config.EffectiveVersion = compatibility.DefaultBuildEffectiveVersion()
	config.MinRequestTimeout = minWatch
	config.Authentication.Authenticator = bearertoken.New(authenticator.TokenFunc(cluster.authenticate))
	config.Authorization.Authorizer = authorizer.AuthorizerFunc(cluster.authorize)
	config.LongRunningFunc = filters.BasicLongRunningRequestCheck(sets.NewString("watch"), sets.NewString("log", "proxy"))
	config.BuildHandlerChainFunc = func(handler http.Handler, config *server.Config) http.Handler {
		return server.DefaultBuildHandlerChain(withKubelet(handler, kubeletURL), config)
	}
	config.OpenAPIV3Config = server.DefaultOpenAPIV3Config(
		extensionsopenapi.GetOpenAPIDefinitions, openapi.NewDefinitionNamer(extensions.Scheme))
	check(serving.WithLoopback().ApplyToConfig(&config.Config))
	check(storage.ApplyTo(&config.Config))

	definitions := extensions.Config{GenericConfig: config}
	definitions.ExtraConfig.CRDRESTOptionsGetter = extensionsoptions.NewCRDRESTOptionsGetter(*storage, nil, nil)
	definitions.ExtraConfig.MasterCount = 1
	config.MergedResourceConfig = extensions.DefaultAPIResourceConfigSource()
	made, err := definitions.Complete().New(server.NewEmptyDelegate())
	check(err)
	cluster.install(made.GenericAPIServer, storage)
	check(made.GenericAPIServer.PrepareRun().RunWithContext(server.SetupSignalContext()))
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
