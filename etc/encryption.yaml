# The keys that open the vault, as a Kubernetes EncryptionConfiguration. The first provider encrypts (wraps) new
# data keys. To replace a key, put the new one first, run `holdfast vault rewrap`, and remove the old one when
# `holdfast vault keys` shows that it is no longer needed.
# Keep a copy outside of the cluster: without these keys no backup can be restored.
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: ["*.*"]
    providers:
      # Replace this secret with a new one: head -c 32 /dev/urandom | base64
      - aesgcm:
          keys:
            - name: example-2026
              secret: ZXhhbXBsZS1rZXktcmVwbGFjZS1pdC1iZWZvcmUtdXM=
      # - kms:
      #     apiVersion: v2
      #     name: vault-kms
      #     endpoint: unix:///run/kms/plugin.sock
      #     timeout: 3s
