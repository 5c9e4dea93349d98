{{- /* Helm renders its files in reverse order of their names, so this comes before any use of a value. */ -}}
{{- include "thalweg.validate" . -}}
