# What shop.yaml needs first.
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {team: a}}}
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: databases.example.com}
  spec:
    group: example.com
    scope: Namespaced
    names: {plural: databases, kind: Database, shortNames: [db]}
    versions:
    - {name: v1, served: true, storage: true, subresources: {status: {}}, additionalPrinterColumns: [{name: Id, type: string, jsonPath: .status.externalId}], schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: app, namespace: shop}}
