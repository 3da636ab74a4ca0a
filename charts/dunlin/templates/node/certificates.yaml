{{- /* One certificate for the names of all nodes. */}}
{{- $names := list "node.dunlin" "*.node.dunlin" }}
{{- $name := include "dunlin.node.certificates" . }}
{{- if include "dunlin.node.generatesCertificates" . }}
{{- $old := (lookup "v1" "Secret" (include "dunlin.namespace" .) $name).data }}
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata: {{- include "dunlin.metadata" (list . "node" "certificates") | nindent 2 }}
data:
  {{- if $old }}
  {{- pick $old "ca.crt" "tls.crt" "tls.key" | toYaml | nindent 2 }}
  {{- else }}
  {{- $ca := genCA (printf "Nodes of %s" (include "dunlin.name" .)) 3650 }}
  {{- $certificate := genSignedCert "node.dunlin" nil $names 3650 $ca }}
  ca.crt: {{ $ca.Cert | b64enc }}
  tls.crt: {{ $certificate.Cert | b64enc }}
  tls.key: {{ $certificate.Key | b64enc }}
  {{- end }}
{{- else if eq .Values.node.certificates.source "certManager" }}
{{- /* An authority for these nodes only: any holder of a certificate for node.dunlin can act as a node. */}}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {{- include "dunlin.metadata" (list . "node" "self-signed") | nindent 2 }}
spec: { selfSigned: {} }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "dunlin.metadata" (list . "node" "ca") | nindent 2 }}
spec:
  isCA: true
  commonName: Nodes of {{ include "dunlin.name" . }}
  secretName: {{ include "dunlin.name" . }}-node-ca
  duration: 87600h
  privateKey: { algorithm: ECDSA, size: 256 }
  issuerRef: { name: {{ include "dunlin.name" . }}-node-self-signed }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {{- include "dunlin.metadata" (list . "node" "ca") | nindent 2 }}
spec: { ca: { secretName: {{ include "dunlin.name" . }}-node-ca } }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "dunlin.metadata" (list . "node" "certificates") | nindent 2 }}
spec:
  secretName: {{ quote $name }}
  dnsNames: {{- toYaml $names | nindent 4 }}
  # Renewed after two thirds of this time; nodes read the new files without a restart.
  duration: 8760h
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Always }
  usages: [digital signature, server auth, client auth]
  issuerRef: { name: {{ include "dunlin.name" . }}-node-ca }
{{- end }}
