# One broker with three replicas. docs/operations/high-availability.md explains the Secret that they need.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: orders
resources: [namespace.yaml, services.yaml, statefulset.yaml, policies.yaml]
images:
  # Set newName to the image in your registry.
  - name: localhost/enroute
    newName: localhost/enroute
    newTag: latest
