#!/bin/zsh
# type.zsh SHELL SETUP LINE...: types each line and a Tab into an interactive bash or zsh, and prints the words that
# the shell would then run.
zmodload zsh/zpty
if [[ $1 == bash ]]; then zpty shell bash --norc -i; else zpty shell zsh -f; zpty -w shell 'bindkey -e'; fi
zpty -w shell "$2"'; words() { local IFS="|"; echo "$*" >>~/typed; }; : >~/typed; echo $((6*7))-ready'
zpty -r shell output '*42-ready*'
for line in ${@:3}; do
    zpty -w shell "$line"$'\t\C-awords \C-e; echo $((6*7))-done'
    zpty -r shell output '*42-done*'
done
zpty -d shell
cat ~/typed
